//! The continuous backups of this node. Nodes do not know each other's progress, and tenants do not see the names of destinations.

use keymesh_advisor::conditions::BackupProgress;
use keymesh_advisor::conditions::list::MISSING_CIPHERTEXTS;
use keymesh_advisor::words::awaited_backup;
use maud::{Html, html};

use super::Overview;
use crate::doors::console::parts::{ago, message, name};

/// Shows terms and descriptions for a list.
pub(super) fn continuous(overview: &Overview<'_>, backups: &[BackupProgress]) -> Html {
    let node = name(&overview.name(&overview.status.node));
    let mut missing = overview.status.conditions.iter().filter(|one| one.code == MISSING_CIPHERTEXTS);
    let has_gaps = missing.any(|one| one.tenants.contains(&overview.state.tenant));
    html! {
        dt { "Continuous backups" }
        dd #continuous {
            @if backups.is_empty() { p { "none at " (node) } }
            @for (index, backup) in backups.iter().enumerate() {
                p.warn[backup.is_late() || has_gaps] {
                    "destination " (index + 1) " of " (node) ": "
                    @if backup.is_failing { "writes fail; " } @else if backup.is_late() { "behind; " }
                    @match backup.reach {
                        Some(_) if has_gaps => "may lack ciphertexts",
                        Some(reach) => { "complete up to " (ago(reach, overview.now)) },
                        None => "not known to be complete",
                    }
                }
            }
            p.meta { (message("`keymesh status` also checks the other nodes.")) }
        }
        @if overview.is_whole {
            dt { "New keys wait for" }
            dd #required-backup {
                (name(&awaited_backup(overview.state, overview.now)))
            }
        }
    }
}
