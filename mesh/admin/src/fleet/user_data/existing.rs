//! Reads user data that an earlier command wrote. Admins may have edited it, or made it a part of a larger file.

use keymesh_wire::body::NewFleet;
use serde_json::Value;

use super::{NEW_DISK, Reader, within_limit};
use crate::error::AdminError;

/// The start of the line with the join file.
pub(super) const JOIN_LINE: &str = "{\"keymesh_join\"";

/// Returns true if this text is user data of the fleet.
pub(crate) fn is_of(fleet: &NewFleet, text: &str) -> bool {
    text.contains(&format!("/etc/keymesh/{}.join", fleet.name)) && text.lines().any(|line| is_join_file(fleet, line))
}

/// Returns true if a line is the fleet's join file. A damaged one counts, so that it gets replaced.
fn is_join_file(fleet: &NewFleet, line: &str) -> bool {
    let is_ours = |file: Value| file["fleet"]["name"].as_str().is_none_or(|name| name == fleet.name);
    line.trim_start().starts_with(JOIN_LINE) && serde_json::from_str(line).ok().is_none_or(is_ours)
}

/// Returns true if an edit has moved the line by which cloud-init recognises a boot hook.
pub(crate) fn hides_boot_hook(text: &str) -> bool {
    !text.trim_start().starts_with("#cloud-boothook") && !text.contains("text/cloud-boothook")
}

/// Returns true if this user data lets machines format random bytes.
pub(crate) fn declares_new_disks(text: &str) -> bool {
    text.split_whitespace().any(|word| word == NEW_DISK)
}

/// Puts another join file into user data, and keeps the rest. A shell would not run it with the line ends of Windows.
pub(crate) fn with_join_file(fleet: &NewFleet, text: &str, join_file: &str) -> Result<String, AdminError> {
    let lines = text.lines().map(|line| match is_join_file(fleet, line) {
        true => line.replace(line.trim_start(), join_file.trim_end()) + "\n",
        false => format!("{line}\n"),
    });
    within_limit(Reader::Fleet(fleet), lines.collect::<String>())
}

/// Returns the options of earlier user data that the new one lacks.
pub(crate) fn dropped_options(before: &str, after: &str) -> Vec<String> {
    let (mut known, mut dropped) = (options(after), options(before));
    dropped.retain(|option| {
        let is_dropped = !known.contains(option);
        known.push(option.clone());
        is_dropped
    });
    dropped
}

/// Returns the options of the command that wrote this user data, without the defaults.
fn options(text: &str) -> Vec<String> {
    let calls = text.lines().filter_map(|line| line.trim().strip_prefix("keymesh-agent join "));
    let calls: Vec<String> = calls.map(|call| call.trim_end_matches(" || status=1").replace('\'', "")).collect();
    let words = calls.iter().flat_map(|call| call.split(" --").skip(1));
    let chosen = words.filter(|word| !word.starts_with("no-block") && *word != "file-system ext4");
    let spelled = |word: &str| format!("{}--{word}", if word.contains('=') { "--agent-option=" } else { "" });
    chosen.map(spelled).chain(text.contains("| sha256sum --check").then(|| "--package-url".to_owned())).collect()
}
