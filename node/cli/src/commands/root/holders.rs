//! `keymesh root holders`: names the people who can recover a root after its custodians are lost.

use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::outcome::{ChangeOutcome, SentReport};
use keymesh_admin::report::post_quantum::NEW_CARDS;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::{ensure_newest_rules, needs_upgrade};
use keymesh_admin::session::names::{self, principal_names};
use keymesh_admin::session::root_lookup;
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::words::holder_names;
use keymesh_client::holder::HolderCard;
use keymesh_custody::epochs::holder::public_key;
use keymesh_custody::{MemberIndex, Ristretto};
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, Holder, HolderSet};
use keymesh_wire::ids::{RootId, StatementId};
use keymesh_wire::limits;
use serde_json::json;

use crate::input::confirm::Consent;
use crate::input::holder::read_card;
use crate::output::Output;

/// Recovery holders for a root.
#[derive(Debug, Args)]
pub struct NameHolders {
    /// The holders' cards, as `keymesh holder new` wrote them
    #[arg(required = true, value_name = "CARD")]
    cards: Vec<PathBuf>,
    /// Let this many of them recover the root together
    #[arg(long, value_name = "T")]
    threshold: u8,
    /// Select a root by id if several are live; see `keymesh root status`
    #[arg(long, value_name = "ID")]
    root: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

/// Proposes recovery holders.
pub fn propose(env: &Env, new: &NameHolders) -> Result<Output, AdminError> {
    let mut holders = holders(&new.cards)?;
    if holders.len() < 2 {
        return Err(AdminError::usage("name at least two recovery holders, because no one may open the root alone"));
    }
    if new.threshold < 2 || usize::from(new.threshold) > holders.len() {
        let what = format!("--threshold has to be between 2 and the number of holders, {}", holders.len());
        return Err(AdminError::usage(what));
    }
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    ensure_newest_rules(env, tenant)?;
    let names = principal_names(env, tenant);
    let root = match &new.root {
        Some(text) => root_lookup::by_id(tenant, text, &names)?,
        None => root_lookup::only(tenant, &names)?,
    };
    if !tenant.has(Rule::MASKS) {
        // Nodes of earlier versions reject these keys.
        holders.iter_mut().for_each(|holder| holder.hybrid = None);
    }
    if let Some(old) = holders.iter().find(|holder| holder.hybrid.is_none() && tenant.masks.scope.is_some()) {
        let what =
            format!("with this card, {} could not restore keys that are protected against quantum computers", old.name);
        return Err(AdminError::usage(what).hint(NEW_CARDS));
    }
    let set = HolderSet { root: root.id, threshold: new.threshold, holders };
    let is_known = tenant.recovery_sets.values().any(|known| known.holders == set);
    let is_newest = tenant.newest_recovery_set(&root.id).is_some_and(|(_, newest)| newest.holders == set);
    if is_known && !is_newest && !tenant.has(Rule::HOLDERS_CAN_RETURN) {
        return Err(needs_upgrade(tenant).hint("under its present rules, former holders cannot be named again"));
    }
    if !is_known {
        new.consent.ask(env, || {
            let who = list_words(&holder_names(&set));
            vec![
                format!("Any {} of {who} will be able to open everything under this root.", set.threshold),
                "Nothing can revoke this later, not even another set of holders.".to_owned(),
            ]
        })?;
    }
    let id = changes.add(env, &Body::NameHolders(set.clone()))?;
    let sent = changes.send(env, NodeSelection::All)?.report();
    Ok(named(sent, id, set.root, set.threshold, &holder_names(&set)).into())
}

/// Reads the cards. The holders are in the order of their names, so that equal proposals of several admins are equal.
fn holders(paths: &[PathBuf]) -> Result<Vec<Holder>, AdminError> {
    let mut cards: Vec<(HolderCard, &Path)> = Vec::new();
    for path in paths {
        let card = read_card(path)?;
        names::new_name(&card.name)?;
        if let Some((_, other)) =
            cards.iter().find(|(known, _)| known.name == card.name || known.sealing == card.sealing)
        {
            let (path, other) = (path.display(), other.display());
            return Err(AdminError::usage(format!("{path} and {other} have the same name or key"))
                .hint("name different holders"));
        }
        cards.push((card, path));
    }
    if cards.len() > limits::HOLDERS {
        return Err(AdminError::usage(format!("a set has at most {} recovery holders", limits::HOLDERS)));
    }
    cards.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
    let holder = |(index, (card, path)): (MemberIndex, (HolderCard, &Path))| -> Result<Holder, AdminError> {
        let key = public_key::<Ristretto>(&card.shares, index)
            .map_err(|error| AdminError::content(path, "the card of a recovery holder", error))?;
        Ok(Holder { name: card.name, sealing: card.sealing, key: key.to_bytes(), hybrid: card.hybrid })
    };
    (1..).filter_map(MemberIndex::new).zip(cards).map(holder).collect()
}

/// Returns the outcome of `keymesh root holders`.
fn named(sent: SentReport, set: StatementId, root: RootId, threshold: u8, holders: &[String]) -> ChangeOutcome {
    let verb = if sent.is_effective() { "named" } else { "proposed" };
    let what = format!("{verb} recovery holders of root {root}: any {threshold} of {}", list_words(holders));
    let next = "Once this is in effect, the custodians deal them shares. Then test whether they can use these: keymesh root drill";
    let facts = json!({"set": set, "root": root, "threshold": threshold, "holders": holders});
    ChangeOutcome::new(sent, what).line(next).facts(facts)
}

#[cfg(test)]
mod tests {
    use keymesh_admin::report::outcome::StatementStatus;
    use keymesh_admin::session::holder_exchange::write;
    use keymesh_client::holder::HolderSecret;
    use keymesh_client::system::randomness;
    use keymesh_custody::epochs::holder::public_keys;

    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn named_holders() {
        let sent = sent("name-holders", StatementStatus::Waits { have: 1, required: 2 });
        let (set, root) = (StatementId::from_bytes([5; 32]), RootId::from_bytes([2; 32]));
        let holders = ["dan", "eve", "fay"].map(str::to_owned);
        assert_matches("root-holders", &named(sent, set, root, 2, &holders));
    }

    #[test]
    fn holders_are_the_same_in_every_order_and_each_once() {
        let folder = tempfile::tempdir().expect("a directory");
        let card = |name: &str| {
            let secret = HolderSecret::generate(&mut randomness());
            let shares = public_keys::<Ristretto>(secret.share_seed().expose_secret());
            let card =
                HolderCard { name: name.into(), sealing: *secret.sealing().public().as_bytes(), shares, hybrid: None };
            let path = folder.path().join(format!("{name}.holder"));
            write(&path, &card, false).expect("written");
            path
        };
        let (eve, dan) = (card("eve"), card("dan"));
        let named = holders(&[eve.clone(), dan.clone()]).expect("valid");
        assert_eq!(named.iter().map(|holder| holder.name.as_str()).collect::<Vec<_>>(), ["dan", "eve"]);
        assert_eq!(holders(&[dan, eve.clone()]).expect("valid"), named);
        assert!(holders(&[eve.clone(), eve]).is_err());
    }
}
