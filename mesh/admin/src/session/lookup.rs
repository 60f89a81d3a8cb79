//! Finds the machine, key or nodes that a user means.

use keymesh_advisor::policy::permits;
use keymesh_entries::excerpts::machines::{MachineExcerpt, MachineNames, NameQuery};
use keymesh_wire::body::{InstanceFacts, NodeCard, Owner};
use keymesh_wire::ids::KeyId;
use keymesh_wire::name;

use crate::error::{AdminError, ErrorKind};
use crate::session::connect::FetchedDocument;
use crate::session::names;
use crate::session::partial_tenant::PartialTenant;
use crate::session::subject::{self, Spelling};
use crate::text::names::key_path;
use crate::text::words;

/// Returns the facts of a machine's enrolment, which it keeps until its agent is revoked.
pub fn enrolled(machine: &MachineExcerpt) -> Option<&InstanceFacts> {
    machine.holders.iter().find(|holder| holder.revocation.is_none()).map(|holder| &holder.facts)
}

/// Finds the machine: a known one with this name, or a new one.
pub fn machine(part: &mut PartialTenant, text: &str) -> Result<MachineExcerpt, AdminError> {
    let asked = NameQuery { named: subject::normalised(text), revoked: false };
    let MachineNames { enrolled, owners, aws, .. } =
        if part.shows_everything() { part.machine_names(&asked)? } else { MachineNames::default() };
    let known = enrolled.into_iter().chain(owners).chain(permits::machines(part.tenant()));
    // A ticket is valid only in the account that it names, so the usual one can be assumed.
    let in_account = format!("{}:{text}", subject::aws_account(aws.iter().map(String::as_str)));
    let full = names::instance(text)
        .or_else(|problem| names::instance(&in_account).ok().filter(|id| subject::is_full_id(id)).ok_or(problem));
    let id = match (subject::among(known, text, Spelling::Whole)?, full) {
        (Some(id), _) | (None, Ok(id)) => id,
        (None, Err(_)) if !text.contains([':', '/']) && !text.starts_with("i-") => {
            format!("join:{}", name::new_name(text)?)
        }
        (None, Err(problem)) => {
            return Err(AdminError::usage(format!("`{text}` is not the id of a machine: {problem}")));
        }
    };
    let known = part.visible_machine(&id)?;
    if known.revocation.is_some() {
        return Err(AdminError::new(ErrorKind::Refused, format!("{id} is revoked"))
            .hint(format!("give a new machine another name; if the revocation was a mistake: keymesh lift {id}")));
    }
    Ok(known)
}

/// Returns the key for the machine if it exists. Unless the user `named` it, a key that only has the machine's name may belong
/// to another machine. A key counts as the machine's only for the `launchers` that the user trusts, because each one can create
/// keys for any instance.
pub fn key(
    part: &mut PartialTenant,
    named: Option<&str>,
    MachineExcerpt { instance, keys, .. }: &MachineExcerpt,
    launchers: &[&str],
) -> Result<Option<KeyId>, AdminError> {
    let text = named.unwrap_or(words::machine(instance));
    let undecided = part.shows_everything().then(|| part.undecided()).transpose()?;
    part.load_meant(text)?;
    part.load_ids(keys)?;
    let tenant = part.tenant();
    let proposed = undecided.iter().flat_map(|all| all.policies()).flat_map(|(_, new)| permits::in_text(&new.text));
    let permitted = permits::all(tenant).chain(proposed).filter(|permit| permit.instance == *instance);
    // A former launcher can still create keys, which have no name.
    let is_its = |(key, owner): &(KeyId, &Owner)| {
        owner.instance == *instance
            && launchers.contains(&&*owner.launcher)
            && !tenant.loaded_keys()[key].names.is_empty()
    };
    let mut own = permitted.map(|permit| permit.key).chain(tenant.owned_keys().filter(is_its).map(|(key, _)| key));
    let is_id = named.is_some_and(|text| names::id_prefix(text, KeyId::PREFIX).is_some());
    match names::key(tenant, text) {
        Ok(key) if named.is_some() || own.any(|own| own == key) => Ok(Some(key)),
        Ok(key) => {
            let path = key_path(tenant, &key);
            Err(AdminError::usage(format!("a key with this name exists already: {path}"))
                .hint(format!("to give it to the machine, pass --key {path}; for a new key, another name")))
        }
        Err(error) if error.kind == ErrorKind::Ambiguous => Err(error.hint("name the key with --key")),
        Err(error) if is_id => Err(error),
        Err(_) => Ok(own.next().filter(|_| named.is_none())),
    }
}

/// Finds nodes by name or id, including removed ones whose names no other node has.
pub fn named_nodes(held: &FetchedDocument, nodes: &[String]) -> Result<Vec<NodeCard>, AdminError> {
    let mut all = held.mesh().with_former_nodes();
    for (card, _) in held.document.removed_nodes() {
        if all.nodes.values().all(|known| known.name != card.name) {
            all.nodes.insert(card.node, card);
        }
    }
    // The error lists the admitted nodes, which must not include the removed ones.
    let is_unknown = |text: &&String| names::node(&all, text).is_err() && !text.contains(',');
    nodes.iter().filter(is_unknown).try_for_each(|text| names::node(held.mesh(), text).map(drop))?;
    Ok(names::nodes(&all, nodes)?.into_iter().cloned().collect())
}
