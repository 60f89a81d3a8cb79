//! Mutants: deliberate bugs in clients, with which the simulator proves that it notices when one node deceives them.
//!
//! They work like those of the core, which agents do not link. They need the feature `mutants`, with which neither a node, the
//! command line, the agent nor a gateway compiles. Without it, [`is`] is a constant.

/// True if mutants are compiled into this build.
pub const COMPILED_IN: bool = cfg!(feature = "mutants");

/// A check that a client leaves out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// An agent uses a leased key that no second node confirmed.
    OneLesseeEnough,
    /// An agent trusts a node that releases a key as leased, although the others refuse it as such.
    ClassNotChecked,
    /// An agent accepts proofs under any root.
    RootNotChecked,
    /// An agent asks no other node if the first key does not open its volume.
    NoSecondAttempt,
    /// An admin trusts custodians that the tenant's admins did not choose.
    CommitteeNotChecked,
    /// An admin selects the tenant that the first node lists under a name.
    FirstNamesakeChosen,
    /// An admin trusts the state that the first custodian shows.
    OneCustodianEnough,
    /// A backup reads only the node that claims the most statements.
    SnapshotNotCompared,
    /// An admin reads pages of entries for as long as one node announces more.
    EntryPagesNotLimited,
    /// An admin reads pages of statements for as long as one node announces more.
    StatementPagesNotLimited,
    /// An invalid document from one node ends the operation.
    InvalidDocumentEnds,
    /// An admin reports a change as stored after one acknowledgement.
    OneAcknowledgementEnough,
    /// An admin builds on the parents that the first custodian names.
    ParentsNotConfirmed,
    /// An admin takes the time from the first node.
    OneClockEnough,
    /// An approver trusts the machine's name that one node gives to a request.
    RequestNotConfirmed,
    /// A holder remembers the admins of a proof that lacks additions.
    MissingAdditionsIgnored,
    /// A holder remembers the admins of a proof with an incomplete round.
    HolesIgnored,
    /// A holder remembers admins although the proof claims others.
    OtherAdminsIgnored,
    /// A client seals to a root that it knows was replaced.
    ReplacedRootUsed,
    /// A client accepts a committee that the admins chose for an epoch that has passed.
    EarlierCommitteeUsed,
    /// A client remembers what only one custodian's proof says.
    ProofsNotCompared,
    /// A client remembers the state of a root that only the custodians of another one confirm.
    UnconfirmedRootRemembered,
    /// A client goes back twice for one restore or replacement.
    KnownTurnRepeated,
    /// A client goes back for a restore that is older than what it knows.
    OldTurnCounts,
    /// A client accepts any history that ends with a true restore.
    AnyHistoryRestored,
}

impl Mutant {
    /// The mutants of [`crate::known_history`], which its own tests detect.
    #[cfg(all(test, feature = "mutants"))]
    pub(crate) const OF_MEMORY: [Self; 10] = [
        Self::MissingAdditionsIgnored,
        Self::HolesIgnored,
        Self::OtherAdminsIgnored,
        Self::ReplacedRootUsed,
        Self::EarlierCommitteeUsed,
        Self::ProofsNotCompared,
        Self::UnconfirmedRootRemembered,
        Self::KnownTurnRepeated,
        Self::OldTurnCounts,
        Self::AnyHistoryRestored,
    ];

    /// The mutants that the simulator detects.
    pub const ALL: [Self; 15] = [
        Self::OneLesseeEnough,
        Self::ClassNotChecked,
        Self::RootNotChecked,
        Self::NoSecondAttempt,
        Self::CommitteeNotChecked,
        Self::FirstNamesakeChosen,
        Self::OneCustodianEnough,
        Self::SnapshotNotCompared,
        Self::EntryPagesNotLimited,
        Self::StatementPagesNotLimited,
        Self::InvalidDocumentEnds,
        Self::OneAcknowledgementEnough,
        Self::ParentsNotConfirmed,
        Self::OneClockEnough,
        Self::RequestNotConfirmed,
    ];
}

#[cfg(feature = "mutants")]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

/// Makes this the active mutant of this thread. Simulated clients use no other threads.
#[cfg(feature = "mutants")]
pub fn activate(mutant: Option<Mutant>) {
    ACTIVE.set(mutant);
}

/// Returns true if `mutant` is active in this thread.
#[cfg(feature = "mutants")]
pub fn is(mutant: Mutant) -> bool {
    ACTIVE.get() == Some(mutant)
}

/// Returns true if a mutant is active: never in this build.
#[cfg(not(feature = "mutants"))]
pub const fn is(_mutant: Mutant) -> bool {
    false
}
