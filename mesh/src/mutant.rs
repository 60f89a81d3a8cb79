//! Mutants: deliberate bugs in the core, one for each invariant (`docs/internals/architecture.md`) and for the main
//! rules of blocks and roles, with which the simulator proves that it detects violations. Unit tests and `just
//! cargo-mutants` cover the rules of single functions.
//!
//! Mutants need the feature `mutants`, which no release has: a node does not compile with it. Without the feature, [`is`]
//! is a constant. The active mutant is set per thread, because many simulated runs are in progress at once and each uses
//! one thread.

#[cfg(all(test, feature = "mutants"))]
mod tests;

use std::fmt;
use std::str::FromStr;

/// True if mutants are compiled into this build.
pub const COMPILED_IN: bool = cfg!(feature = "mutants");

/// A deliberate bug and the invariant that it breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// I1: a tenant's document is shared with every member of the mesh, even if the tenant did not place it there.
    PlacementNotAsked,
    /// I2: an admin keeps its rights after more than half of the admins removed it.
    RemovedAdminStays,
    /// I3: a finished reconciliation discards the differences found in its last round.
    ReconciliationEndsEarly,
    /// I4: a revocation of a role only affects grants in its causal past, so that a concurrent grant wins.
    GrantBeatsRevoke,
    /// I5: a renewal relies on the earlier permission and is not evaluated again.
    RenewalNotJudged,
    /// I6: a node gets and uses a lease although it lacks restrictions that the custodians know.
    DenialsNotCompared,
    /// I7: the record of a release is made before the decision and says that it was refused.
    AuditAfterKey,
    /// I8: a request is answered at once, while its writes go into the next step's batch to save a sync.
    AckBeforeFsync,
    /// I9: a node ignores the receipts that a machine showed before.
    ForkNotSeen,
    /// I10: a custodian states that it has erased its share of an ended epoch, but keeps it.
    OldShareKept,
    /// I2: a change that widens rights takes effect as soon as it has its signatures, before it is in a block.
    GrantActsPending,
    /// I2: a statement counts if its author had the right according to its ancestors, even if a block ended that right.
    FormerAuthorCounts,
    /// I4: a single custodian is enough to confirm the revocation of an author who has lost the right to it.
    OneWitnessEnough,
    /// I2: a role in one part of a tenant gives rights in all of it.
    ScopeIgnored,
    /// I2: a person who passes the role of an approver on to a second key counts twice.
    SponsorCountedTwice,
    /// I3: the same voter leads the first ballot for every block.
    LeaderNeverChanges,
    /// I4: a voter accepts blocks that leave out changes and restrictions, however long it has held them.
    OmissionAccepted,
    /// I4: nodes release keys although admins halted all releases.
    HaltIgnored,
    /// I2: a node loses its seat among the mesh's voters as soon as operators remove it, however few they are.
    SeatLostByFew,
    /// I2: nodes use an approval for a limited number of openings without a count by the custodians.
    OpeningsNotCounted,
    /// I3: a node does not find the tickets, revocations and keys that it has moved to its archive.
    RetiredObjectForgotten,
    /// I5: a custodian votes for any number of new machines of a fleet.
    HourlyLimitIgnored,
    /// I5: a machine stays in its fleet for as long as the vote of a single custodian lasts.
    OneVoteRenews,
    /// I9: an instance is no longer bound to its agent's key after it has left its fleet.
    FormerMemberUnbound,
    /// I2: a step that removes something acts before the rest of its change.
    RemovalActsAlone,
    /// I2: a change applies although the block that it names is not in the chain.
    AnyBlockNamed,
    /// I2: a change applies although a later block changed one of its objects.
    OutdatedChangeApplies,
    /// I2: the endorsements of a closed change count for an equal one.
    ClosedChangeLends,
    /// I2: the signature of a proposer counts like that of an admin.
    ProposerVotes,
    /// I2: a withdrawal leaves its author's other signatures for the same change.
    WithdrawalEndsOneSignature,
    /// I3: a block counts withdrawals that are not final.
    OpenWithdrawalCounts,
    /// I2: one block applies two changes of the same object.
    RivalChangesApply,
    /// I2: a change from before a restore can still take effect.
    ChangeSurvivesRestore,
    /// I5: a member inherits a key without a signature of the disk's secret.
    ProofNotChecked,
    /// I5: a custodian counts an owner as silent although it has heard of it.
    NewsIgnored,
    /// I5: a custodian keeps counting an owner's silence while it receives no claims.
    OutageCountsAsSilence,
    /// I5: the silence of a former owner counts against its successor.
    WaitSurvivesTenure,
    /// I4: a custodian votes to transfer the key of a revoked owner.
    VoteIgnoresRevocation,
    /// I4: a block transfers the key of an owner whose revocation the voters did not know.
    BlockIgnoresRevocation,
    /// I5: the vote of a single custodian transfers a key.
    OneVoteTransfers,
    /// I5: votes transfer a key long after their claim.
    OldVotesTransfer,
    /// I9: a block carries out a transfer although another one came first.
    RivalSuccessorsWin,
    /// I5: a block transfers a key for a secret that its owner has replaced.
    BlockIgnoresMark,
    /// I5: the secret of an earlier tenure still proves a disk.
    MarkSurvivesAssignment,
    /// I5: a secret from before a restore still proves a disk.
    MarkSurvivesRestore,
    /// I11: a disk cannot move again until its successor has marked it.
    TransferDropsMark,
    /// I3: a voter ignores the ballots that others announce.
    AnnouncementsIgnored,
    /// I3: a voter that is ahead continues as soon as one other voter claims to have arrived.
    OneAnnouncementEnough,
}

impl Mutant {
    pub const ALL: [Self; 48] = [
        Self::PlacementNotAsked,
        Self::RemovedAdminStays,
        Self::ReconciliationEndsEarly,
        Self::GrantBeatsRevoke,
        Self::RenewalNotJudged,
        Self::DenialsNotCompared,
        Self::AuditAfterKey,
        Self::AckBeforeFsync,
        Self::ForkNotSeen,
        Self::OldShareKept,
        Self::GrantActsPending,
        Self::FormerAuthorCounts,
        Self::OneWitnessEnough,
        Self::ScopeIgnored,
        Self::SponsorCountedTwice,
        Self::LeaderNeverChanges,
        Self::OmissionAccepted,
        Self::HaltIgnored,
        Self::SeatLostByFew,
        Self::OpeningsNotCounted,
        Self::RetiredObjectForgotten,
        Self::HourlyLimitIgnored,
        Self::OneVoteRenews,
        Self::FormerMemberUnbound,
        Self::RemovalActsAlone,
        Self::AnyBlockNamed,
        Self::OutdatedChangeApplies,
        Self::ClosedChangeLends,
        Self::ProposerVotes,
        Self::WithdrawalEndsOneSignature,
        Self::OpenWithdrawalCounts,
        Self::RivalChangesApply,
        Self::ChangeSurvivesRestore,
        Self::ProofNotChecked,
        Self::NewsIgnored,
        Self::OutageCountsAsSilence,
        Self::WaitSurvivesTenure,
        Self::VoteIgnoresRevocation,
        Self::BlockIgnoresRevocation,
        Self::OneVoteTransfers,
        Self::OldVotesTransfer,
        Self::RivalSuccessorsWin,
        Self::BlockIgnoresMark,
        Self::MarkSurvivesAssignment,
        Self::MarkSurvivesRestore,
        Self::TransferDropsMark,
        Self::AnnouncementsIgnored,
        Self::OneAnnouncementEnough,
    ];

    /// Mutants whose situation random scenarios hardly ever contain. Tests with `detected` in their names cover them.
    pub const RARE: [Self; 27] = [
        Self::OneWitnessEnough,
        Self::OmissionAccepted,
        Self::SeatLostByFew,
        Self::RemovalActsAlone,
        Self::AnyBlockNamed,
        Self::OutdatedChangeApplies,
        Self::ClosedChangeLends,
        Self::ProposerVotes,
        Self::WithdrawalEndsOneSignature,
        Self::OpenWithdrawalCounts,
        Self::RivalChangesApply,
        Self::ChangeSurvivesRestore,
        Self::ProofNotChecked,
        Self::NewsIgnored,
        Self::OutageCountsAsSilence,
        Self::WaitSurvivesTenure,
        Self::VoteIgnoresRevocation,
        Self::BlockIgnoresRevocation,
        Self::OneVoteTransfers,
        Self::OldVotesTransfer,
        Self::RivalSuccessorsWin,
        Self::BlockIgnoresMark,
        Self::MarkSurvivesAssignment,
        Self::MarkSurvivesRestore,
        Self::TransferDropsMark,
        Self::AnnouncementsIgnored,
        Self::OneAnnouncementEnough,
    ];

    /// Returns the name for command lines and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::PlacementNotAsked => "placement-not-asked",
            Self::RemovedAdminStays => "removed-admin-stays",
            Self::ReconciliationEndsEarly => "reconciliation-ends-early",
            Self::GrantBeatsRevoke => "grant-beats-revoke",
            Self::RenewalNotJudged => "renewal-not-judged",
            Self::DenialsNotCompared => "denials-not-compared",
            Self::AuditAfterKey => "audit-after-key",
            Self::AckBeforeFsync => "ack-before-fsync",
            Self::ForkNotSeen => "fork-not-seen",
            Self::OldShareKept => "old-share-kept",
            Self::GrantActsPending => "grant-acts-pending",
            Self::FormerAuthorCounts => "former-author-counts",
            Self::OneWitnessEnough => "one-witness-enough",
            Self::ScopeIgnored => "scope-ignored",
            Self::SponsorCountedTwice => "sponsor-counted-twice",
            Self::LeaderNeverChanges => "leader-never-changes",
            Self::OmissionAccepted => "omission-accepted",
            Self::HaltIgnored => "halt-ignored",
            Self::SeatLostByFew => "seat-lost-by-few",
            Self::OpeningsNotCounted => "openings-not-counted",
            Self::RetiredObjectForgotten => "retired-object-forgotten",
            Self::HourlyLimitIgnored => "hourly-limit-ignored",
            Self::OneVoteRenews => "one-vote-renews",
            Self::FormerMemberUnbound => "former-member-unbound",
            Self::RemovalActsAlone => "removal-acts-alone",
            Self::AnyBlockNamed => "any-block-named",
            Self::OutdatedChangeApplies => "outdated-change-applies",
            Self::ClosedChangeLends => "closed-change-lends",
            Self::ProposerVotes => "proposer-votes",
            Self::WithdrawalEndsOneSignature => "withdrawal-ends-one-signature",
            Self::OpenWithdrawalCounts => "open-withdrawal-counts",
            Self::RivalChangesApply => "rival-changes-apply",
            Self::ChangeSurvivesRestore => "change-survives-restore",
            Self::ProofNotChecked => "proof-not-checked",
            Self::NewsIgnored => "news-ignored",
            Self::OutageCountsAsSilence => "outage-counts-as-silence",
            Self::WaitSurvivesTenure => "wait-survives-tenure",
            Self::VoteIgnoresRevocation => "vote-ignores-revocation",
            Self::BlockIgnoresRevocation => "block-ignores-revocation",
            Self::OneVoteTransfers => "one-vote-transfers",
            Self::OldVotesTransfer => "old-votes-transfer",
            Self::RivalSuccessorsWin => "rival-successors-win",
            Self::BlockIgnoresMark => "block-ignores-mark",
            Self::MarkSurvivesAssignment => "mark-survives-assignment",
            Self::MarkSurvivesRestore => "mark-survives-restore",
            Self::TransferDropsMark => "transfer-drops-mark",
            Self::AnnouncementsIgnored => "announcements-ignored",
            Self::OneAnnouncementEnough => "one-announcement-enough",
        }
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The name of the mutant is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no mutant `{0}`")]
pub struct NoSuchMutant(String);

impl FromStr for Mutant {
    type Err = NoSuchMutant;

    fn from_str(name: &str) -> Result<Self, NoSuchMutant> {
        let found = Self::ALL.into_iter().find(|mutant| mutant.name() == name);
        found.ok_or_else(|| NoSuchMutant(name.to_owned()))
    }
}

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Returns the mutant that is active in this thread.
    pub fn active() -> Option<Mutant> {
        ACTIVE.get()
    }

    /// Returns true if `mutant` is active in this thread.
    pub fn is(mutant: Mutant) -> bool {
        active() == Some(mutant)
    }

    /// Restores the previously active mutant on drop, even after a panic.
    struct Before(Option<Mutant>);

    impl Drop for Before {
        fn drop(&mut self) {
            ACTIVE.set(self.0);
        }
    }

    /// Runs `run` in this thread with this mutant active, or with none.
    pub fn with<T>(mutant: Option<Mutant>, run: impl FnOnce() -> T) -> T {
        let _before = Before(ACTIVE.replace(mutant));
        run()
    }
}

#[cfg(feature = "mutants")]
pub use switch::{active, is, with};

/// Returns the active mutant: always None in this build.
#[cfg(not(feature = "mutants"))]
pub const fn active() -> Option<Mutant> {
    None
}

/// Returns true if a mutant is active: never in this build.
#[cfg(not(feature = "mutants"))]
pub const fn is(_mutant: Mutant) -> bool {
    false
}

/// Runs `run`.
///
/// # Panics
/// If a mutant is given, because this build has none.
#[cfg(not(feature = "mutants"))]
pub fn with<T>(mutant: Option<Mutant>, run: impl FnOnce() -> T) -> T {
    assert!(mutant.is_none(), "this build has no mutants");
    run()
}
