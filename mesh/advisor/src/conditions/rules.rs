//! One sentence for each rule that admins have to adopt. Documents get the rules up to [`EVERY_DOCUMENT`] automatically.

use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::{EVERY_DOCUMENT, Rule};
use keymesh_wire::suite::{LEVEL, Level};

use super::list::OLDER_MESH_RULES;
use super::{Condition, Finding, Subject};

/// A rule of a level, as users read it.
#[derive(Debug)]
#[non_exhaustive]
pub struct DescribedRule {
    pub rule: Rule,
    /// The guarantee that the rule gives.
    pub sentence: &'static str,
    /// False if it changes only tenants.
    pub concerns_mesh: bool,
}

/// The rules by level, and in each level the most important first.
pub const RULES: &[DescribedRule] = &[
    both(Rule::DENIALS_END_ALL_RIGHTS, "Removed or suspended people lose their roles and open proposals"),
    both(Rule::RESTORES_MAY_LACK_DENIALS, "After a restore, releases wait until newer revocations are signed again"),
    tenant(Rule::DISPLACED_LESSEES_CONFIRM_NO_COPY, "A displaced lessee cannot confirm its copy of a generation"),
    tenant(Rule::HYBRID_ANSWERS, "Custodians' answers are protected against quantum computers"),
    tenant(Rule::MASKS, "Stored keys can be protected against quantum computers"),
    tenant(Rule::QUOTES_ARE_FORWARDED, "Confidential machines can get keys"),
    tenant(Rule::POLICIES_READ_MEMORY_ENCRYPTION, "Policies can require encrypted memory"),
    tenant(Rule::FEW_GENERATIONS_ARE_LISTED, "Keyrings with many generations need less memory"),
    tenant(Rule::PAST_DECISIONS_STAY, "Lost custodians undo no resharing, enrolment or revocation"),
    tenant(Rule::FINAL_CREATIONS_STAY, "A key-maker cannot replace an existing key or version"),
    tenant(Rule::RETIRED_ROOTS_SURVIVE_LOSSES, "Lost custodians alone cannot make a retired root count as erased"),
    tenant(Rule::RESTORES_RETURN_TO_THE_BACKUP, "A restore keeps its whole backup, and stops waiting destructions"),
    both(Rule::EQUAL_DECLARATIONS_ADD_UP, "Simultaneous declarations of the same lost nodes count together"),
    tenant(Rule::NAMED_OPENINGS_ARE_COUNTED, "A clone cannot repeat an approved opening"),
    tenant(Rule::SNP_PLATFORMS_ARE_CHECKED, "SEV-SNP needs accepted firmware at launch, and memory without aliases"),
    tenant(Rule::EDITIONS_STAY, "An admin cannot return to an older edition of Intel's files"),
    tenant(Rule::INTERMEDIATES_ARE_HELD, "Azure's intermediate certificates only complete chains"),
    tenant(Rule::RATINGS_HAVE_EXCEPTIONS, "Admins can exempt a platform from Intel's ratings until a date"),
    tenant(Rule::RENEWALS_IGNORE_STRING_TYPES, "Google's certificates can be renewed if a name's encoding changes"),
    tenant(Rule::KEYS_HAVE_OWNERS, "Machines can own keys"),
    tenant(Rule::CLIENTS_LOG_IN_WITH_TOKENS, "Clients of gateways can log in with an issuer's tokens"),
    tenant(Rule::HOLDERS_CAN_RETURN, "Admins can name former recovery holders again"),
    tenant(Rule::RECORDS_HAVE_CODES, "Audit records contain the code of their reason"),
    tenant(Rule::NEW_AGENTS_NEED_ENDORSEMENTS, "Giving a machine's keys to a new agent needs endorsements"),
    tenant(Rule::RENAMES_NEED_ENDORSEMENTS, "Renaming, which can move policies, needs endorsements"),
    tenant(Rule::REPEATED_NONCES_GIVE_NOTHING, "A key's creator cannot change it through a role in another keyring"),
    tenant(Rule::DEACTIVATIONS_CAN_BE_UNDONE, "Admins can undo the deactivations by a stolen key"),
    tenant(Rule::HOLDERS_SHOW_CARDS, "Proposals of recovery holders show their fingerprints"),
    tenant(Rule::REMOVALS_COUNT_ADDITIONS, "Clients notice if a node hides admins who were added before a removal"),
    both(Rule::COMPLETED_RESTORES_STAY, "The signatures under a restore keep counting once a majority confirms it"),
    tenant(Rule::CHANGES_APPLY_TOGETHER, "Admins approve the steps of a change as one"),
    tenant(Rule::DISKS_HAVE_SUCCESSORS, "A machine can ask for its predecessor's disk"),
];

/// Returns the level of the mesh if its operators have yet to adopt the newest rules.
pub fn older_level(mesh: &Document) -> Option<Level> {
    let level = mesh.blocks().level();
    // A new mesh has adopted them, and gets them with its first blocks.
    ((EVERY_DOCUMENT..LEVEL).contains(&level) && mesh.authority().adopted_level() < LEVEL).then_some(level)
}

/// Returns the finding for a mesh at an [older level](older_level).
pub fn of_older_mesh() -> Option<Finding> {
    Some(Finding { condition: Condition::with_code(OLDER_MESH_RULES)?, subject: Subject::Mesh, details: String::new() })
}

const fn tenant(rule: Rule, sentence: &'static str) -> DescribedRule {
    DescribedRule { rule, sentence, concerns_mesh: false }
}

const fn both(rule: Rule, sentence: &'static str) -> DescribedRule {
    DescribedRule { rule, sentence, concerns_mesh: true }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rules of one level are equal as values, so only the source distinguishes them.
    #[test]
    fn every_rule_that_admins_adopt_has_one_sentence() {
        let definitions = include_str!("../../../src/state/authority/levels.rs").lines();
        let rules = definitions.filter_map(|line| line.trim().strip_prefix("pub const ")?.split_once(": Self = "));
        let adopted: Vec<_> = rules.filter(|(_, value)| *value != "Self(Level(3));").collect();
        for (name, _) in &adopted {
            assert_eq!(include_str!("rules.rs").matches(&format!("Rule::{name},")).count(), 1, "{name}");
        }
        assert_eq!(adopted.len(), RULES.len());
        assert!(RULES.is_sorted_by_key(|described| described.rule.level()));
    }
}
