//! What changes with the level of a document.
//!
//! A block raises the level once all of the document's nodes support it ([`super::blocks`]). Above [`EVERY_DOCUMENT`],
//! rules can change who gets a key, so the document's admins must adopt the level first ([`Body::AdoptLevel`]). A restore that names
//! the heads of its backup also raises it, because it needs the same admins and has no voters yet ([`super::restores`]).
//!
//! A statement counts from the level on that its kind and its content need ([`Body::level`]). [`Rule`] lists what a level
//! changes for statements that earlier versions know, too.

use keymesh_wire::body::{Body, Renaming};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;

use super::{Authority, Blocks, Viewpoint};
use crate::state::TenantState;
use crate::state::graph::Index;

/// The level from which on all documents have blocks. Documents rise to it without their admins.
pub const EVERY_DOCUMENT: Level = Level(3);
/// The level of a document that no block has raised.
pub const FIRST_LEVEL: Level = Level(2);

/// The block of a statement, and whether it is late.
type Seniority = (u32, bool);

/// A rule that applies from this level on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule(Level);

impl Rule {
    /// A tenant without a live root has voters: its first nodes. So has the mesh.
    pub(crate) const VOTERS_WITHOUT_ROOT: Self = Self(Level(3));
    /// Another voter leads the first ballot of each block.
    pub(crate) const LEADERS_TAKE_TURNS: Self = Self(Level(3));
    /// Voters continue without a committee of custodians that are all lost.
    pub(crate) const LOST_COMMITTEES_ARE_REPLACED: Self = Self(Level(3));
    /// Operators can declare voters of the mesh lost.
    pub const MESH_DECLARES_LOST: Self = Self(Level(3));
    /// Signatures under restores and declarations of lost nodes count for a short time.
    pub(crate) const REPLACING_SIGNATURES_END: Self = Self(Level(3));
    /// A document can continue from a backup.
    pub(crate) const RESTORES: Self = Self(Level(3));
    /// The removal of a node from the mesh needs two operators if there are three.
    pub(crate) const NODE_REMOVAL_NEEDS_TWO: Self = Self(Level(3));
    /// The signatures under equal proposals count together.
    pub(crate) const EQUAL_PROPOSALS_ADD_UP: Self = Self(Level(3));
    /// Only the custodians after the last block vote for machines.
    pub(crate) const ENROLLERS_VOTE: Self = Self(Level(3));
    /// Roles in a single keyring count.
    pub(crate) const ROLES_IN_KEYRINGS: Self = Self(Level(3));
    /// A delegated launcher cannot have the name of another one.
    pub(crate) const LAUNCHER_NAMES_ARE_UNIQUE: Self = Self(Level(3));
    /// Of a launcher's roles, one that contains the others counts.
    pub(crate) const WIDEST_LAUNCHER_ROLE: Self = Self(Level(3));
    /// Votes for a machine name the scope of its launcher.
    pub(crate) const LAUNCHER_SCOPE_IN_VOTES: Self = Self(Level(3));
    /// A role permits to trust a renewed certificate.
    pub(crate) const CERTIFICATES_ARE_RENEWED: Self = Self(Level(3));
    /// Approvals count by sponsor.
    pub(crate) const SPONSORS: Self = Self(Level(3));
    /// More than one custodian must have stored a revocation whose author has lost the right to it.
    pub(crate) const LATE_DENIALS_NEED_WITNESSES: Self = Self(Level(3));
    /// Lessees must know all restrictions before they use a lease.
    pub(crate) const LESSEES_KNOW_RESTRICTIONS: Self = Self(Level(3));
    /// Voters that few admins displaced still vote, so that others can undo it.
    pub(crate) const DISPLACED_VOTERS_VOTE: Self = Self(Level(3));
    /// Delegators can assign the roles `approver` and `launcher`.
    pub(crate) const DELEGATORS_ASSIGN_ALL_ROLES: Self = Self(Level(3));
    /// A copy of a generation does not count as confirmed by its author if this lessee was displaced meanwhile.
    pub(crate) const DISPLACED_LESSEES_CONFIRM_NO_COPY: Self = Self(Level(4));
    /// A restored document releases no keys until every admin has signed newer denials again, or was waived. Earlier
    /// approvals have ended.
    pub const RESTORES_MAY_LACK_DENIALS: Self = Self(Level(4));
    /// A removed or suspended admin has no roles either, and nobody can complete its open proposals.
    pub(crate) const DENIALS_END_ALL_RIGHTS: Self = Self(Level(4));
    /// Only small keyrings list for each generation all earlier ones, and nodes compare only these lists.
    pub(crate) const FEW_GENERATIONS_ARE_LISTED: Self = Self(Level(4));
    /// All nodes can forward hybrid one-time keys, so custodians seal to no other key of a recipient that has one.
    pub(crate) const HYBRID_ANSWERS: Self = Self(Level(4));
    /// All nodes can forward the quotes of confidential machines.
    pub(crate) const QUOTES_ARE_FORWARDED: Self = Self(Level(4));
    /// Custodians share set secrets, and keys can have masks.
    pub const MASKS: Self = Self(Level(4));
    /// Later losses and later committees undo no epoch, enrolment or revocation.
    pub const PAST_DECISIONS_STAY: Self = Self(Level(5));
    /// The lost custodians of a retired root count as having erased it only after an honest one has.
    pub(crate) const RETIRED_ROOTS_SURVIVE_LOSSES: Self = Self(Level(5));
    /// A restore keeps the statements of its backup, turns destructions that still waited into suspensions, and also waits for
    /// admins who are newer than the backup.
    pub const RESTORES_RETURN_TO_THE_BACKUP: Self = Self(Level(5));
    /// Admins who declare the same nodes lost at the same time are a majority before the next block, too.
    pub(crate) const EQUAL_DECLARATIONS_ADD_UP: Self = Self(Level(5));
    /// A report of SEV-SNP must show an accepted firmware for its model, also at the launch, and memory without aliases.
    pub const SNP_PLATFORMS_ARE_CHECKED: Self = Self(Level(5));
    /// A certificate for Azure that another one issued only completes chains, and is no anchor.
    pub(crate) const INTERMEDIATES_ARE_HELD: Self = Self(Level(5));
    /// Admins can exempt a platform from Intel's ratings until a date.
    pub(crate) const RATINGS_HAVE_EXCEPTIONS: Self = Self(Level(5));
    /// One of Google's certificates also renews another if their names differ in the type of string.
    pub(crate) const RENEWALS_IGNORE_STRING_TYPES: Self = Self(Level(5));
    /// The distrust of a file that has editions has no effect, because an earlier edition would count again.
    pub const EDITIONS_STAY: Self = Self(Level(5));
    /// All custodians count the openings of an approval that names both a request and a number of them.
    pub const NAMED_OPENINGS_ARE_COUNTED: Self = Self(Level(5));
    /// Keys can have owners, and policies can read `context.owns`.
    pub const KEYS_HAVE_OWNERS: Self = Self(Level(5));
    /// Of several keyrings, keys or versions with one id, the one counts that became final first. An author could otherwise
    /// replace its ciphertext by backdating another one.
    pub const FINAL_CREATIONS_STAY: Self = Self(Level(5));
    /// The admins can name former recovery holders again.
    pub(crate) const HOLDERS_CAN_RETURN: Self = Self(Level(5));
    /// Stored audit records have the code of their reason. Earlier nodes could not decode them, and would keep no copies.
    pub(crate) const RECORDS_HAVE_CODES: Self = Self(Level(5));
    /// One admin renames nothing if the tenant needs several endorsements.
    pub const RENAMES_NEED_ENDORSEMENTS: Self = Self(Level(6));
    /// One admin gives no instance to another agent if the tenant needs several endorsements.
    pub const NEW_AGENTS_NEED_ENDORSEMENTS: Self = Self(Level(6));
    /// A second creation with the same nonce gives no name, and no rights through another keyring.
    pub(crate) const REPEATED_NONCES_GIVE_NOTHING: Self = Self(Level(6));
    /// More than half of the admins can undo the deactivations by a key that has lost its rights.
    pub const DEACTIVATIONS_CAN_BE_UNDONE: Self = Self(Level(6));
    /// Signatures under the removal of an admin name a count of the additions, so that clients notice missing ones.
    pub const REMOVALS_COUNT_ADDITIONS: Self = Self(Level(6));
    /// Admins endorse the steps of a change as one, and one block applies them.
    pub const CHANGES_APPLY_TOGETHER: Self = Self(Level(6));
    /// The signatures under a restore keep counting once more than half of the admins have confirmed it.
    pub(crate) const COMPLETED_RESTORES_STAY: Self = Self(Level(6));
    /// Machines mark their disks, and successors ask for the keys. Nodes report who needs or uses a key.
    pub const DISKS_HAVE_SUCCESSORS: Self = Self(Level(6));
    /// New members of fleets prove their instances with each request, and older ones can promise to.
    pub const MEMBERS_PROVE_INSTANCES: Self = Self(Level(7));
    /// A key with an owner goes to other machines only by a permit that is marked as sharing.
    pub const OWNED_KEYS_ARE_RESERVED: Self = Self(Level(7));
    /// A key that a client's registration has named is released only for clients.
    pub(crate) const NAMED_KEYS_ARE_FOR_CLIENTS: Self = Self(Level(7));
    /// Admins can name the next agent of a machine that has a ticket, which then needs no other one.
    pub const AGENTS_HAVE_NAMED_SUCCESSORS: Self = Self(Level(7));
    /// Keys wait for a backup unless admins have declared the tenant disposable, and so do the keys of services.
    pub const KEYS_WAIT_FOR_BACKUPS: Self = Self(Level(7));
    /// A tenant's founder chooses its first settings together with its level.
    pub const FOUNDERS_CHOOSE_SETTINGS: Self = Self(Level(7));
    /// Admins can decide about the holders and the purpose of a root while it is only proposed.
    pub const DECISIONS_NAME_PROPOSED_ROOTS: Self = Self(Level(7));
    /// More than half of the admins can also undo the deactivations by a person who still has rights.
    pub const ALL_DEACTIVATIONS_CAN_BE_UNDONE: Self = Self(Level(7));
    /// Blocks announce an erasure and make it final. No clock alone erases anything.
    pub const BLOCKS_DECIDE_ERASURES: Self = Self(Level(7));
    /// A machine can create more than eight keys.
    pub const MACHINES_HAVE_MORE_KEYS: Self = Self(Level(7));
    /// Admins can retire their tenant.
    pub const TENANTS_RETIRE: Self = Self(Level(7));
    /// Statements without effect are set aside, and authors have accounts.
    pub(crate) const IDLE_STATEMENTS_ARE_SET_ASIDE: Self = Self(Level(3));

    /// Returns the level from which on the rule applies.
    pub fn level(self) -> Level {
        self.0
    }
}

impl Blocks {
    /// Returns true if this rule applies to the document.
    pub fn has(&self, rule: Rule) -> bool {
        self.level() >= rule.0
    }
}

impl TenantState {
    /// Returns true if this rule applies to the tenant.
    pub fn has(&self, rule: Rule) -> bool {
        self.level >= Some(rule.0)
    }

    /// Returns true if this rule applies, and one admin is too few for what needs endorsements.
    pub fn needs_endorsements_under(&self, rule: Rule) -> bool {
        self.has(rule) && self.endorsements > 1 && self.admins.len() > 1
    }

    /// Returns the statement that renames an object in this tenant.
    pub fn renaming(&self, new: Renaming) -> Body {
        if self.needs_endorsements_under(Rule::RENAMES_NEED_ENDORSEMENTS) {
            Body::SetName(new)
        } else {
            Body::Rename(new)
        }
    }

    /// Returns true if statements like this one count in the tenant.
    pub fn is_in_use(&self, body: &Body) -> bool {
        self.level.unwrap_or(FIRST_LEVEL) >= needed_level(body)
    }
}

impl Authority<'_> {
    /// Returns true if this rule applies to the document.
    pub(in crate::state) fn has(&self, rule: Rule) -> bool {
        self.blocks.has(rule)
    }

    /// Returns the rank of a statement among those that create something with one id. The lowest counts; below
    /// [`Rule::FINAL_CREATIONS_STAY`], all are equal.
    pub(in crate::state) fn seniority(&self, index: Index) -> Option<Seniority> {
        self.has(Rule::FINAL_CREATIONS_STAY).then(|| (self.blocks.since(index), self.is_late(index)))
    }

    /// Returns the highest level to which a block can raise the document.
    pub fn adopted_level(&self) -> Level {
        let adopted = self.index.adopt_level.iter().filter(|(index, _)| self.effective(*index, Viewpoint::End));
        adopted.map(|(_, level)| *level).fold(EVERY_DOCUMENT, Level::max)
    }

    /// Returns true if the founder chose a level directly after creating the document, or a setting directly after that. Like the
    /// number of endorsements, this needs no other admin. It counts before a block has raised the level.
    pub(super) fn is_founders_choice(&self, statement: &CheckedStatement, body: &Body) -> bool {
        let genesis = &self.graph.entries()[0].statement;
        let [parent] = statement.parents() else { return false };
        let follows_level = || {
            self.graph.get(parent).is_some_and(|adoption| match adoption.body() {
                Some(body @ Body::AdoptLevel(level)) => {
                    *level >= Rule::FOUNDERS_CHOOSE_SETTINGS.0 && self.is_founders_choice(adoption, body)
                }
                _ => false,
            })
        };
        statement.author() == genesis.author()
            && match (body, genesis.body()) {
                (Body::AdoptLevel(_), _) => *parent == genesis.id(),
                (Body::RequireBackup(None) | Body::UseMasks(_), _) => follows_level(),
                // This only records that the number was chosen, and is no default.
                (Body::SetEndorsements(number), Some(Body::TenantGenesis(first))) => {
                    *number == first.endorsements && follows_level()
                }
                _ => false,
            }
    }

    /// Returns true if statements like this one count in the document.
    pub(super) fn is_in_use(&self, body: &Body) -> bool {
        let is_early = !self.is_tenant()
            && match body {
                Body::DeclareLost(_) => !self.has(Rule::MESH_DECLARES_LOST),
                Body::Restore(restore) => restore.heads.is_some(),
                Body::Resubmitted(_) => !self.has(Rule::RESTORES_MAY_LACK_DENIALS),
                _ => false,
            };
        !is_early && self.blocks.level() >= needed_level(body)
    }
}

/// Returns the lowest level of a document in which a statement counts.
pub fn needed_level(body: &Body) -> Level {
    match body {
        Body::VoteEnrolment(_) if body.level() > EVERY_DOCUMENT => body.level(),
        // A restore with heads raises the level itself.
        Body::Restore(_) => Rule::RESTORES.0,
        // Blocks raise the level, and the genesis is before all blocks.
        Body::Block(_) | Body::TenantGenesis(_)
        // These count at every level, even with values that earlier versions do not know.
        | Body::AdoptLevel(_)
        | Body::Grant(_) | Body::RevokeGrant(_) | Body::VoteEnrolment(_) | Body::Approve(_) => FIRST_LEVEL,
        body => body.level(),
    }
}
