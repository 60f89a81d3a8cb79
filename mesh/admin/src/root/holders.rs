//! Names the people who can recover a root after its custodians are lost.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use keymesh_advisor::words::required_backup;
use keymesh_client::holder::HolderCard;
use keymesh_custody::epochs::holder::public_key;
use keymesh_custody::{MemberIndex, Ristretto};
use keymesh_mesh::recovery::card_fingerprints;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Root;
use keymesh_wire::body::{BackupRequirement, Body, Holder, HolderSet};
use keymesh_wire::ids::{BlobHash, NodeId, RootId, StatementId};
use keymesh_wire::limits;
use serde_json::json;

use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::report::post_quantum::NEW_CARDS;
use crate::report::status::conditions::observations;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::holder_exchange::backup_requirement;
use crate::session::holder_exchange::read_card;
use crate::session::names::{self, principal_names};
use crate::session::node_reports::query_nodes;
use crate::session::root_lookup;
use crate::text::format::list_words;
use crate::text::words::holder_names;

/// Maximum number of cards among which a recipient of backups is looked for.
const MAX_CARDS: usize = 256;
const NO_BACKUP: &str = "New keys also wait for a backup, and the custodians write none to a card in this directory. Once the holders \
                         have their shares, name its recipient: keymesh backup require CARD";

/// Proposes the recovery holders with these cards. `root` is an id, if several roots are live. If keys wait for a backup without a
/// name, also proposes the one that custodians write to one of these cards, or to a card next to them.
pub fn propose(env: &Env, cards: &[PathBuf], threshold: u8, root: Option<&str>) -> Result<Plan, AdminError> {
    let holders = read_set(cards, threshold)?;
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let names = principal_names(env, tenant);
    let root = match root {
        Some(text) => root_lookup::by_id(tenant, text, &names)?,
        None => root_lookup::only(tenant, &names)?,
    };
    if tenant.lost_roots().any(|lost| lost.id == root.id) {
        let what =
            format!("root {} has lost its custodians, and only custodians can give shares to new holders", root.id);
        return Err(AdminError::usage(what).hint(match tenant.dealt_sets(root).next() {
            Some(_) => "first recover it with the present holders; see `keymesh root recover --help`",
            None if tenant.roots.len() > 1 => "it cannot be recovered; see `keymesh status`",
            None => "it cannot be recovered, so create another tenant for new keys",
        }));
    }
    ensure_hybrid(tenant, &holders)?;
    let lacks_backup = tenant.needs_backups() && tenant.required_backup.is_none();
    let required = lacks_backup.then(|| backup_to_require(env, tenant, root, &with_neighbours(cards))).flatten();
    let without_cards = holders.iter().map(|holder| Holder { card: None, ..holder.clone() }).collect();
    let mut set = HolderSet { root: root.id, threshold, holders: without_cards };
    // Holders from before an upgrade stay the same set.
    if tenant.recovery_sets.values().all(|known| known.holders != set) {
        set.holders = holders;
    }
    let is_known = tenant.recovery_sets.values().any(|known| known.holders == set);
    let mut impact = Vec::new();
    if !is_known {
        let who = list_words(&holder_names(&set));
        impact = vec![
            format!("Any {} of {who} will be able to open everything under this root.", set.threshold),
            "Nothing can revoke this later, not even another set of holders.".to_owned(),
        ];
    }
    let id = changes.add(env, &Body::NameHolders(set.clone()))?;
    if required.is_some() {
        changes.add(env, &Body::RequireBackup(required.clone()))?;
    }
    let backup = required.as_ref().map(|required| format!("New keys will wait for {}.", required_backup(required)));
    impact.extend(backup.clone());
    let backup = backup.or_else(|| lacks_backup.then(|| NO_BACKUP.to_owned()));
    let draft = Draft::of(env, changes).warn(impact);
    Ok(draft.send(NodeSelection::All, move |_, sent| {
        named(sent.report(), id, set.root, set.threshold, &holder_names(&set)).lines(backup)
    }))
}

/// Reads the cards of a set with this threshold.
pub(super) fn read_set(cards: &[PathBuf], threshold: u8) -> Result<Vec<Holder>, AdminError> {
    let holders = holders(cards)?;
    if holders.len() < 2 {
        return Err(AdminError::usage("name at least two recovery holders, because no one may open the root alone"));
    }
    if threshold < 2 || usize::from(threshold) > holders.len() {
        let what = format!("--threshold has to be between 2 and the number of holders, {}", holders.len());
        return Err(AdminError::usage(what));
    }
    Ok(holders)
}

/// Returns an error if a holder could not restore the tenant's protected keys.
pub(super) fn ensure_hybrid(tenant: &TenantState, holders: &[Holder]) -> Result<(), AdminError> {
    let Some(old) = holders.iter().find(|holder| holder.hybrid.is_none() && tenant.masks.scope.is_some()) else {
        return Ok(());
    };
    let what =
        format!("with this card, {} could not restore keys that are protected against quantum computers", old.name);
    Err(AdminError::usage(what).hint(NEW_CARDS))
}

/// Returns these cards and then the others in their directories, each by name, so that admins with the same cards choose the same.
fn with_neighbours(cards: &[PathBuf]) -> Vec<PathBuf> {
    let folders: BTreeSet<PathBuf> =
        cards.iter().filter_map(|card| Some(Path::new(".").join(card.parent()?))).collect();
    let others =
        folders.iter().filter_map(|folder| folder.read_dir().ok()).flatten().flatten().map(|entry| entry.path());
    let others = others.filter(|path| path.extension().is_some_and(|ending| ending == "holder")).take(MAX_CARDS);
    let by_name = |mut cards: Vec<PathBuf>| {
        cards.sort_by(|one, other| one.file_name().cmp(&other.file_name()));
        cards
    };
    [by_name(cards.to_vec()), by_name(others.collect())].concat()
}

/// Checks that the holder at this place of a set has the keys of a card. `answer` is the card's file or its fingerprint.
pub fn confirm(set: &HolderSet, place: usize, answer: &str) -> Result<(), AdminError> {
    let digits = |text: &str| text.replace([' ', ':', '-'], "").to_ascii_lowercase();
    let (mut set, mut expected) = (set.clone(), digits(answer));
    let holder = set.holders.get_mut(place).ok_or_else(|| AdminError::usage("the set has fewer holders"))?;
    if expected.len() != 32 || !expected.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        let mut card = read_card(Path::new(answer))?;
        // A proposal below level 4 lacks this key.
        card.hybrid = card.hybrid.filter(|_| holder.hybrid.is_some());
        expected = digits(&card.fingerprint());
        holder.card = Some(card.shares.into());
    }
    let has_card = holder.card.is_some();
    let (name, fingerprint) = card_fingerprints(&set).swap_remove(place);
    if !has_card {
        let what = format!("the proposal does not show the fingerprint of {name}");
        return Err(AdminError::usage(what).hint("enter the file of the card"));
    }
    if fingerprint.is_none_or(|fingerprint| digits(&fingerprint) != expected) {
        let what = format!("the proposal has other keys for {name}; nothing was endorsed");
        return Err(
            AdminError::new(ErrorKind::Refused, what).hint("check what you entered, and then tell the other admins")
        );
    }
    Ok(())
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
        Ok(Holder {
            name: card.name,
            sealing: card.sealing,
            key: key.to_bytes(),
            hybrid: card.hybrid,
            card: Some(card.shares.into()),
        })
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

/// Returns the backup that the custodians of a root write to one of these cards, in the order of the cards. Operators choose the
/// recipients, so only those count whose cards the admin has.
fn backup_to_require(env: &Env, tenant: &TenantState, root: &Root, cards: &[PathBuf]) -> Option<BackupRequirement> {
    let seen = observations(&query_nodes(env).ok()?.1);
    let writes = |node: &NodeId, recipient: &BlobHash| {
        seen.backups.get(node).into_iter().flatten().any(|one| one.recipients.iter().any(|all| all.contains(recipient)))
    };
    let mut committees = Vec::from_iter((0u8..).zip(&root.committees).map(|(place, one)| (place, &one.spec)));
    committees.retain(|(_, spec)| spec.quorum().to_open() >= 2);
    committees.sort_by_key(|(_, spec)| {
        !spec.members.iter().all(|node| tenant.nodes.get(node).is_some_and(|placed| placed.own))
    });
    cards.iter().find_map(|card| {
        committees.iter().find_map(|(place, spec)| {
            let required = backup_requirement(card, *place).ok()?;
            spec.members.iter().any(|node| writes(node, &required.recipient)).then_some(required)
        })
    })
}

#[cfg(test)]
mod tests {
    use keymesh_client::holder::HolderSecret;
    use keymesh_client::system::randomness;
    use keymesh_custody::epochs::holder::public_keys;

    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::session::holder_exchange::write;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn named_holders() {
        let sent = sent("name-holders", StatementStatus::Waits { have: 1, required: 2 });
        let (set, root) = (StatementId::from_bytes([5; 32]), RootId::from_bytes([2; 32]));
        let holders = ["dan", "eve", "fay"].map(str::to_owned);
        assert_matches("root-holders", &named(sent, set, root, 2, &holders));
    }

    fn new_card(folder: &Path, name: &str) -> PathBuf {
        let secret = HolderSecret::generate(&mut randomness());
        let shares = public_keys::<Ristretto>(secret.share_seed().expose_secret());
        let card =
            HolderCard { name: name.into(), sealing: *secret.sealing().public().as_bytes(), shares, hybrid: None };
        let path = folder.join(format!("{name}.holder"));
        write(&path, &card, false).expect("written");
        path
    }

    #[test]
    fn a_holder_is_confirmed_only_by_the_card_with_all_its_keys() {
        let [honest, forged] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let [cards, own] = [&honest, &forged].map(|folder| ["dan", "eve"].map(|name| new_card(folder.path(), name)));
        let set = |cards| HolderSet {
            root: RootId::from_bytes([2; 32]),
            threshold: 2,
            holders: holders(cards).expect("valid"),
        };
        let (file, fingerprint) =
            (cards[1].to_str().expect("text"), read_card(&cards[1]).expect("a card").fingerprint());
        let confirmed =
            |set: &HolderSet| [file, &fingerprint.to_uppercase()].map(|answer| confirm(set, 1, answer).is_ok());
        assert_eq!((confirmed(&set(&cards)), confirmed(&set(&own))), ([true; 2], [false; 2]));

        let mut changed = set(&cards);
        changed.holders[1].key.clone_from(&set(&own).holders[1].key);
        assert_eq!(confirmed(&changed), [false; 2], "the card is right, but the share goes to another key");
        let mut earlier = set(&cards);
        earlier.holders[1].card = None;
        assert_eq!(confirmed(&earlier), [true, false], "below level 6");
    }

    #[test]
    fn holders_are_the_same_in_every_order_and_each_once() {
        let folder = tempfile::tempdir().expect("a directory");
        let card = |name| new_card(folder.path(), name);
        let (eve, dan) = (card("eve"), card("dan"));
        let named = holders(&[eve.clone(), dan.clone()]).expect("valid");
        assert_eq!(named.iter().map(|holder| holder.name.as_str()).collect::<Vec<_>>(), ["dan", "eve"]);
        assert_eq!(holders(&[dan, eve.clone()]).expect("valid"), named);
        assert!(holders(&[eve.clone(), eve]).is_err());
    }
}
