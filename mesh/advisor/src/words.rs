//! Words for values, which the command line and the web console share.

use std::collections::BTreeSet;

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{BackupRequirement, HardwareTerm, HolderSet, KeyState, Owner};
use keymesh_wire::printable::{count, list_words};
use keymesh_wire::rfc3339;
use keymesh_wire::time::{Millis, WallTime};

/// Names the owner of a key.
pub fn owner(owner: Option<&Owner>) -> String {
    owner.map_or_else(|| "no machine".to_owned(), ToString::to_string)
}

/// Number of digits of the shortest ids. Commands that destroy or revoke something accept no shorter ones.
pub const MIN_ID_DIGITS: usize = 8;

/// Shortens an id to a prefix that commands accept.
pub fn short(id: &impl ToString) -> String {
    let mut id = id.to_string();
    id.truncate(id.len() - digits(&id).len() + MIN_ID_DIGITS);
    id
}

/// Shortens the complete ids in a text.
pub fn shorten_ids(text: &str) -> String {
    let short = |word: &str| match digits(word) {
        digits if digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) => {
            word[..word.len() - digits.len() + MIN_ID_DIGITS].to_owned()
        }
        _ => word.to_owned(),
    };
    let is_in_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let (mut shortened, mut word) = (String::new(), String::new());
    for character in text.chars() {
        if is_in_word(character) {
            word.push(character);
        } else {
            shortened.push_str(&short(&std::mem::take(&mut word)));
            shortened.push(character);
        }
    }
    shortened + &short(&word)
}

/// Returns an id without its prefix, such as `key_`.
pub fn digits(id: &str) -> &str {
    id.split_once('_').map_or(id, |(_, digits)| digits)
}

/// Returns text in which nothing is hidden or looks like something else: all characters except printable ASCII become
/// `\u{…}`.
pub fn exact(text: &str) -> String {
    let shown = |c: char| if matches!(c, ' '..='~') { c.to_string() } else { c.escape_unicode().to_string() };
    text.chars().map(shown).collect()
}

/// Formats a time in UTC.
pub fn moment(wall: WallTime) -> String {
    rfc3339::format(wall)
}

/// Formats a duration exactly, in the longest unit that divides it.
pub fn exact_span(span: Millis) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second")];
    let divides = |(unit, _): &(u64, &str)| span.0 > 0 && span.0.is_multiple_of(*unit);
    match units.into_iter().find(divides) {
        Some((unit, name)) => count(usize::try_from(span.0 / unit).unwrap_or(usize::MAX), name),
        None => format!("{} ms", span.0),
    }
}

/// Returns the name of a state.
pub fn state_word(state: KeyState) -> &'static str {
    match state {
        KeyState::Active => "active",
        KeyState::Suspended => "suspended",
        KeyState::Deactivated => "deactivated",
        KeyState::Compromised => "compromised",
        KeyState::Destroyed => "destroyed",
    }
}

/// Returns the names of recovery holders, which are unique in a set.
pub fn holder_names(set: &HolderSet) -> Vec<String> {
    set.holders.iter().map(|holder| holder.name.clone()).collect()
}

/// Returns the name of a hardware term for a sentence.
pub(crate) fn hardware_term(term: &HardwareTerm) -> String {
    format!("hardware term {} (preview)", term.name)
}

/// Describes custodians by the provider of each: `the 5 of aws`, `5 at aws, azure and gcp`.
pub fn whose<'p>(providers: impl ExactSizeIterator<Item = &'p str>) -> String {
    let members = providers.len();
    let providers: Vec<String> = providers.map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect();
    match providers.as_slice() {
        [one] => format!("the {members} of {one}"),
        several => format!("{members} at {}", list_words(several)),
    }
}

/// Joins the descriptions of a root's committees. Those with the same description get the names of their members.
pub fn all_committees(each: &[(String, Vec<String>)]) -> String {
    let is_alike = |phrase: &String| each.iter().filter(|(other, _)| other == phrase).count() > 1;
    let phrases = each.iter().map(|(phrase, names)| match is_alike(phrase) {
        true => format!("{phrase} ({})", list_words(names)),
        false => phrase.clone(),
    });
    phrases.collect::<Vec<_>>().join(" AND ")
}

/// Adds a root's hardware terms to the description of its committees.
pub fn with_hardware_terms<'t>(committees: String, terms: impl IntoIterator<Item = &'t HardwareTerm>) -> String {
    terms.into_iter().fold(committees, |all, term| format!("{all} AND {}", hardware_term(term)))
}

/// Describes the backup that a tenant requires. Different cards can have one name, so this includes a part of their hash.
pub fn required_backup(required: &BackupRequirement) -> String {
    let BackupRequirement { committee, name, recipient, .. } = required;
    format!("the continuous backups of committee {} to {name} ({})", u16::from(*committee) + 1, recipient.short())
}

/// Describes what a tenant's new keys wait for.
pub fn awaited_backup(tenant: &TenantState, now: WallTime) -> String {
    match (&tenant.required_backup, tenant.backup_waiver.filter(|until| now < *until)) {
        _ if tenant.is_disposable => "no backup, because the tenant is disposable".to_owned(),
        _ if !tenant.needs_backups() => "no backup".to_owned(),
        (_, Some(until)) => format!("no backup until {}, because admins have waived that", moment(until)),
        (Some(required), None) => required_backup(required),
        (None, None) => "a backup that admins have not named yet".to_owned(),
    }
}

/// The consequence of keys that wait for no backup.
pub const PRICE_OF_NO_BACKUP: &str = "a disaster can then lose new keys, and all data that they protect";

/// Returns the machine's part of an instance id, as in the cloud's console.
pub fn machine(instance: &str) -> &str {
    instance.rsplit(':').next().unwrap_or(instance)
}

/// Returns the default number of dishonest custodians to tolerate. Below four custodians, this is 0: with 1, a change of the root
/// would need every vote, so a lost custodian could never be replaced.
pub fn default_faults(custodians: usize) -> u8 {
    u8::from(custodians >= 4)
}

/// Writes a committee as users do: `3 of n1 n2 n3 n4 n5, faults 2`.
pub fn committee_text(threshold: usize, members: &[String], faults: usize) -> String {
    let text = format!("{threshold} of {}", members.join(" "));
    if faults == usize::from(default_faults(members.len())) { text } else { format!("{text}, faults {faults}") }
}
