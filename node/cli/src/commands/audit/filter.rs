//! The filter flags of `keymesh audit`.

use clap::Args;
use keymesh_admin::audit::filter::Filter;
use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::text::trim_copied;

use crate::input::period::PeriodArgs;

/// Flags that filter records. A record has to match all of them.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct FilterArgs {
    /// Show only records about this instance: its full id, or after enrolment also its id in the cloud's console
    #[arg(long, visible_alias = "machine", value_name = "ID")]
    instance: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
    /// Show only records about instances in this zone, such as aws/eu-west-1a
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Show only records about instances that this launcher started
    #[arg(long, alias = "launched-by", value_name = "NAME")]
    launcher: Option<String>,
    /// Show only records about instances with this image
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Show only records about this key
    #[arg(long, value_name = "PATH|ID")]
    key: Option<String>,
    /// Show only records about the keys in this keyring
    #[arg(long, value_name = "PATH|ID")]
    keyring: Option<String>,
    /// Show only records about requests for this client of gateways
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
    /// Show only records with this decision
    #[arg(long, value_name = "allowed|refused", value_parser = decision)]
    decision: Option<Outcome>,
    /// Show only this kind: release, quorum-partial, lease-partial, enrolment, lease-opened, share-repair, tang-seed,
    /// approval-use, key-vote or console-query
    #[arg(long, value_name = "KIND", value_parser = record_kind)]
    kind: Option<AuditKind>,
}

impl From<FilterArgs> for Filter {
    fn from(flags: FilterArgs) -> Self {
        let FilterArgs { instance, period, zone, launcher, image, key, keyring, client, decision, kind } = flags;
        Self { instance, period: period.into(), zone, launcher, image, key, keyring, client, decision, kind }
    }
}

fn decision(text: &str) -> Result<Outcome, String> {
    match trim_copied(text).to_lowercase().as_str() {
        "allowed" => Ok(Outcome::Allowed),
        "refused" => Ok(Outcome::Refused),
        _ => Err("write allowed or refused".to_owned()),
    }
}

fn record_kind(text: &str) -> Result<AuditKind, String> {
    let found: Result<AuditKind, _> = serde_json::from_value(trim_copied(text).to_lowercase().into());
    found.map_err(|_| {
        "the kinds are release, quorum-partial, lease-partial, enrolment, lease-opened, share-repair, tang-seed, \
         approval-use, key-vote and console-query"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_and_decisions_are_those_in_records() {
        assert_eq!(record_kind("Lease-Opened"), Ok(AuditKind::LeaseOpened));
        assert_eq!(decision("refused"), Ok(Outcome::Refused));
        assert!(record_kind("unlock").is_err() && decision("denied").is_err());
    }
}
