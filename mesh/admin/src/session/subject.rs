//! Finds the instance or agent that the user names among those that have enrolled.
//!
//! A revocation of a mistyped id would appear effective while the intended instance keeps its access. Text that cannot
//! be an id is therefore refused, and an id that never enrolled is pointed out.

use std::collections::BTreeSet;
use std::path::Path;

use keymesh_client::keyfile::KeyKind;
use keymesh_mesh::evidence::forms::{instance_of_link, instance_rule, is_instance};
use keymesh_wire::entries::{InstanceEntry, InstanceQuery, PAGE_ENTRIES};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::text::trim_copied;

use super::partial_tenant::PartialTenant;
use super::{names, signer};
use crate::error::{AdminError, ErrorKind};
use crate::text::names::Names;
use crate::text::words::machine;

/// An instance or agent, with its enrolments in the tenant.
#[derive(Debug, Clone, PartialEq)]
pub struct Named<T> {
    pub id: T,
    /// The instances as which it tried to enrol; empty if it never did, or if the signer's roles hide them.
    pub seen: Vec<InstanceEntry>,
    /// A known id with a similar spelling.
    pub similar: Option<String>,
}

impl<T> Named<T> {
    /// Returns true if it ever tried to enrol.
    pub fn is_known(&self) -> bool {
        !self.seen.is_empty()
    }

    /// Returns an error if it is unknown, but may have enrolled where the signer's roles do not show it.
    ///
    /// # Errors
    /// [`ErrorKind::Hidden`].
    pub(crate) fn ensure_not_hidden(&self, part: &PartialTenant) -> Result<(), AdminError> {
        if self.is_known() { Ok(()) } else { part.ensure_reader("your roles show no such machine") }
    }
}

/// Finds the instance that `text` names: by its full id, or, if it is enrolled, as the cloud's console shows it.
///
/// # Errors
/// `ErrorKind::Ambiguous`, `ErrorKind::NotFound`, and `ErrorKind::Usage` for text that cannot be an instance id.
pub fn instance(part: &mut PartialTenant, text: &str) -> Result<Named<String>, AdminError> {
    let linked = instance_of_link(&trim_copied(text).to_lowercase());
    let text = linked.as_deref().unwrap_or(trim_copied(text));
    let asked = InstanceQuery { named: Some(text.to_owned()), ..InstanceQuery::default() };
    let (mut fits, _) = part.instances(&asked)?;
    if let Some(place) = fits.iter().position(|entry| entry.instance == text) {
        fits = vec![fits.swap_remove(place)];
    }
    match fits.as_slice() {
        [one] => return Ok(Named { id: one.instance.clone(), seen: fits, similar: None }),
        [] => {}
        several => {
            let ids = several.iter().map(|entry| entry.instance.clone()).collect();
            return Err(AdminError::ambiguous("instance", text, ids));
        }
    }
    let asked = InstanceQuery { like: Some(text.to_owned()), limit: Some(1), ..InstanceQuery::default() };
    let similar = part.instances(&asked)?.0.into_iter().next().map(|entry| entry.instance);
    let lower = text.to_ascii_lowercase();
    if is_full_id(&lower) {
        return Ok(Named { id: lower, seen: Vec::new(), similar });
    }
    let meant = similar.map(|id| format!("did you mean {id}? ")).unwrap_or_default();
    if !part.shows_everything() {
        return Err(AdminError::not_found("machine", text, format!("tenant {}", part.tenant().name()))
            .hint(format!("{meant}see `keymesh instance list`, or give its full id")));
    }
    if is_machine(&lower) {
        let (enrolled, _) = part.instances(&InstanceQuery { limit: Some(PAGE_ENTRIES), ..InstanceQuery::default() })?;
        let place = aws_account(enrolled.iter().map(|entry| entry.instance.as_str()));
        return Err(AdminError::not_found(
            "instance",
            text,
            format!("the enrolled instances of tenant {}", part.tenant().name()),
        )
        .hint(format!(
            "{meant}see `keymesh instance list`; before an instance enrols, give its full id: {place}:{lower}"
        )));
    }
    Err(AdminError::usage(format!("`{text}` is not an instance id: {}", instance_rule(&lower)))
        .hint(format!("{meant}see `keymesh instance list`")))
}

/// How much of a machine's name a user has to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spelling {
    /// Its full id, or the last part of it.
    Whole,
    /// The start of an id in a cloud is enough, because the command only displays something or the user confirms it.
    Start,
}

/// Minimum length of the start of a machine's id, as in `i-0abc`.
const MIN_START: usize = 6;

/// Finds the machine that `text` names among full ids.
///
/// # Errors
/// `ErrorKind::Ambiguous`.
pub fn among(
    ids: impl IntoIterator<Item = String>,
    text: &str,
    spelling: Spelling,
) -> Result<Option<String>, AdminError> {
    let text = normalised(text);
    let ids: BTreeSet<String> = ids.into_iter().collect();
    let mut fits: Vec<String> = ids.iter().filter(|id| is_called(id, &text)).cloned().collect();
    // A name that someone chose, such as `db-1`, is not the start of `db-10`.
    if fits.is_empty() && spelling == Spelling::Start && text.len() >= MIN_START {
        fits.extend(ids.into_iter().filter(|id| !id.starts_with("join:") && machine(id).starts_with(&text)));
    }
    if fits.len() > 1 { Err(AdminError::ambiguous("machine", text, fits)) } else { Ok(fits.pop()) }
}

/// Returns true if a text is an instance's id, or its last part. Several instances can have that part, so a command that acts on
/// one uses [`among`].
pub(crate) fn is_called(instance: &str, text: &str) -> bool {
    let text = normalised(text);
    instance.eq_ignore_ascii_case(&text) || machine(instance).eq_ignore_ascii_case(&text)
}

/// Like [`instance`], for a text that may name something else.
///
/// # Errors
/// `ErrorKind::Ambiguous`, and errors of nodes.
pub fn machine_if_any(part: &mut PartialTenant, text: &str, spelling: Spelling) -> Result<Option<String>, AdminError> {
    match instance(part, text) {
        Ok(found) => Ok(Some(found.id)),
        Err(AdminError { kind: ErrorKind::NotFound | ErrorKind::Usage, .. }) if spelling == Spelling::Start => {
            among(part.instances(&InstanceQuery::default())?.0.into_iter().map(|entry| entry.instance), text, spelling)
        }
        Err(AdminError { kind: ErrorKind::NotFound | ErrorKind::Usage | ErrorKind::Hidden, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the AWS account of these instances as in their ids, or a placeholder unless there is exactly one.
pub fn aws_account<'a>(instances: impl Iterator<Item = &'a str>) -> &'a str {
    let accounts: BTreeSet<&str> =
        instances.filter(|id| id.starts_with("aws:")).filter_map(|id| Some(id.rsplit_once(':')?.0)).collect();
    match accounts.first() {
        Some(&only) if accounts.len() == 1 => only,
        _ => "aws:ACCOUNT",
    }
}

/// Returns true if evidence can contain this id. For AWS, it consists of `aws:`, an account of twelve digits, and a
/// machine's id.
pub(crate) fn is_full_id(text: &str) -> bool {
    let parts: Vec<&str> = text.split(':').collect();
    match parts.as_slice() {
        ["aws", account, machine] => {
            account.len() == 12 && account.bytes().all(|byte| byte.is_ascii_digit()) && is_machine(machine)
        }
        ["join", name] => keymesh_wire::name::is_valid(name),
        [provider, ..] => *provider != "aws" && is_instance(text),
        [] => false,
    }
}

/// Returns true for `i-` and 17 hexadecimal digits, or 8 for older instances.
fn is_machine(text: &str) -> bool {
    let digits = text.strip_prefix("i-").unwrap_or_default();
    matches!(digits.len(), 8 | 17) && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Finds the agent that `text` names: by its id, a prefix at least as long as in lists, or its key file.
///
/// # Errors
/// Like [`instance`]. Also fails if the key belongs to a person or node, because no agent can have such a key.
pub fn agent(part: &mut PartialTenant, names: &Names, text: &str) -> Result<Named<PrincipalId>, AdminError> {
    let text = text.trim();
    let id = if text.starts_with("who_") {
        // Nodes accept no prefix shorter than in lists. Parsing the id below reports one.
        let agents: BTreeSet<PrincipalId> = match names::id_prefix(text, PrincipalId::PREFIX) {
            Some(beginning) => {
                claimed_by(part, beginning)?.iter().flat_map(|entry| &entry.claims).map(|c| c.agent).collect()
            }
            None => BTreeSet::new(),
        };
        match names::beginning("agent", text, "who", agents.iter().copied())? {
            Some(id) => id,
            None => text.parse().map_err(AdminError::usage)?,
        }
    } else if is_machine(&text.to_ascii_lowercase()) || text.starts_with("aws:") {
        return Err(AdminError::usage(format!("{text} is an instance: keymesh instance revoke {text} --reason TEXT")));
    } else {
        let (kind, id) = signer::whose(Path::new(text))?;
        if kind != KeyKind::Agent {
            return Err(AdminError::usage(format!("{text} holds the key of a {kind}, not of an agent")));
        }
        id
    };
    let seen = claimed_by(part, id.to_string())?;
    let tenant = part.tenant();
    // A gateway has a role, too, and the signer's roles may hide its machine.
    let has_role = part.shows_everything() && tenant.grants().iter().any(|grant| grant.principal == id);
    let person = tenant.admins().contains_key(&id) || has_role;
    if seen.is_empty() && (person || tenant.nodes().contains_key(&id)) {
        let instead = match person {
            true => "see `keymesh admin remove`, `keymesh role revoke` and `keymesh launcher revoke`",
            false => "see `keymesh node remove`",
        };
        return Err(AdminError::usage(format!("{} ({id}) is not an agent", names.name(&id))).hint(instead));
    }
    Ok(Named { id, seen, similar: None })
}

/// Returns the instances that were claimed by agents with this id or prefix.
fn claimed_by(part: &mut PartialTenant, agent: String) -> Result<Vec<InstanceEntry>, AdminError> {
    Ok(part.instances(&InstanceQuery { agent: Some(agent), ..InstanceQuery::default() })?.0)
}

/// Returns the name of a machine as ids spell it.
pub(crate) fn normalised(text: &str) -> String {
    let lower = trim_copied(text).trim_end_matches('…').to_lowercase();
    instance_of_link(&lower).unwrap_or(lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_in_clouds_can_be_shortened() {
        let ids = [
            "aws:123456789012:i-0abc0001",
            "aws:123456789012:i-0abc0002",
            "aws:210987654321:i-0def0001",
            "join:db-100",
        ];
        let find = |text, spelling| among(ids.map(str::to_owned), text, spelling).map_err(|error| error.kind);
        assert_eq!(find("DB-100", Spelling::Whole), Ok(Some(ids[3].to_owned())));
        assert_eq!(find("i-0def…", Spelling::Start), Ok(Some(ids[2].to_owned())));
        assert_eq!(find("i-0abc", Spelling::Start), Err(ErrorKind::Ambiguous));
        for (text, spelling) in [("i-0def", Spelling::Whole), ("i-0d", Spelling::Start), ("db-10", Spelling::Start)] {
            assert_eq!(find(text, spelling), Ok(None), "{text}");
        }
    }

    #[test]
    fn the_account_in_a_suggested_id_is_that_of_the_only_aws_account() {
        let (web, other) = ("aws:123456789012:i-0abc0abc", "aws:210987654321:i-0abc0abc");
        assert_eq!(aws_account([web, "join:rack-7", "gcp:my-project:123"].into_iter()), "aws:123456789012");
        assert_eq!(aws_account([web, other].into_iter()), "aws:ACCOUNT");
        assert_eq!(aws_account(["join:rack-7"].into_iter()), "aws:ACCOUNT");
    }

    #[test]
    fn only_ids_that_evidence_can_contain_are_full_ids() {
        assert!(is_full_id("aws:123456789012:i-0abc0abc0abc0abc0") && is_full_id("aws:123456789012:i-0abc0abc"));
        assert!(is_full_id("gcp:my-project:1234567890123456789"));
        for wrong in ["", "web-1", "aws:123456789012:i-0abc0abc0abc0abc", "aws:12345:i-0abc0abc", "gcp:p:i-0abc0abc"] {
            assert!(!is_full_id(wrong), "{wrong}");
        }
        assert!(is_machine("i-0abc0abc0abc0abc0") && !is_machine("i-0abcxabc"));
    }
}
