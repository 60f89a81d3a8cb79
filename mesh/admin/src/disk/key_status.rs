//! Who else has a key or asks for it: its loans, the requests that wait, and the rule that can move it.

use keymesh_advisor::disk_requests;
use keymesh_advisor::fleets::rule_in_words;
use keymesh_wire::body::{KeyState, Loan, fleet_of_launcher};
use keymesh_wire::disks::{DiskReport, SeenClaim};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::Millis;
use serde::Serialize;

use super::{DiskRequest, ask};
use crate::error::AdminError;
use crate::report::keys::KeyReport;
use crate::session::clock;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::partial_tenant::{self, PartialTenant, excerpts};
use crate::text::Render;
use crate::text::format::printable;
use crate::text::time::moment;
use crate::text::view::View;
use crate::{fleet, key};

/// The result of `keymesh key show`.
#[derive(Debug, Serialize)]
pub struct KeyStatus {
    #[serde(flatten)]
    key: KeyReport,
    #[serde(flatten)]
    interest: Interest,
    /// The silence after which the rule of the owner's fleet applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    inherits_after_ms: Option<Millis>,
}

/// The machines that have borrowed a key or ask for it.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Interest {
    /// The loans that have not ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    loans: Vec<Loan>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<DiskRequest>,
}

/// Describes a key. Only users who may read the whole tenant see its loans, its requests and the rule.
pub fn show_key(env: &Env, text: &str) -> Result<KeyStatus, AdminError> {
    let (key, interest) = partial_tenant::with(env, NodeSelection::All, |mut part| {
        let key = key::show_in(env, text, &mut part)?;
        about_key(env, &part, key.key).map(|interest| (key, interest.unwrap_or_default()))
    })?;
    let owner = key.owner.as_deref().filter(|_| key.state == KeyState::Active);
    let name = owner.and_then(|owner| fleet_of_launcher(&owner.launcher));
    let fleet = name.and_then(|name| excerpts::read(env, None, |mut part| fleet::find(env, &mut part, name)).ok());
    Ok(KeyStatus { key, interest, inherits_after_ms: fleet.and_then(|fleet| fleet.inherits_after) })
}

/// Returns `None` if no node knows of a loan or a request. Otherwise, this reads the whole tenant.
pub(crate) fn about_key(env: &Env, part: &PartialTenant, key: KeyId) -> Result<Option<Interest>, AdminError> {
    let answers = ask(env, part.tenant(), part.doors(), &format!("?key={key}"))?;
    let is_for_key = |seen: &SeenClaim| {
        Verified::<DiskReport>::from_bytes(&seen.report)
            .is_ok_and(|report| report.claim().is_some_and(|claim| claim.key == key))
    };
    if !answers.values().any(|one| one.was_lent || one.needed.contains(&key) || one.claims.iter().any(is_for_key)) {
        return Ok(None);
    }
    let (held, now) = (connect::tenant_document(env, None, NodeSelection::All)?.held, clock::best(env));
    let tenure = held.tenant().keys.get(&key).and_then(|key| key.tenure.as_ref());
    let loans = tenure.into_iter().flat_map(|tenure| &tenure.loans).filter(|(_, until)| now < **until);
    Ok(Some(Interest {
        loans: loans.map(|(borrower, until)| Loan::new(key, borrower.clone(), *until)).collect(),
        requests: disk_requests::all(&held.document, held.tenant(), &answers, now).for_key(&key),
    }))
}

impl Render for KeyStatus {
    fn text(&self, view: &View) -> String {
        let Interest { loans, requests } = &self.interest;
        let mut lines = vec![self.key.text(view)];
        lines.extend(
            self.inherits_after_ms.map(|after| format!("the rule of its fleet: {}", rule_in_words(Some(after)))),
        );
        lines.extend(
            loans.iter().map(|loan| printable(&format!("lent to {} until {}", loan.machine, moment(loan.until)))),
        );
        lines.extend(
            requests.iter().map(|request| format!("{}\n       next:    {}", request.describe(), request.next_step())),
        );
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.key.is_bad()
    }
}
