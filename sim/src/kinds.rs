//! All kinds of statements and inputs, with the part of the workload that causes them.
//!
//! One macro creates the lists and the matches. A new kind in the core without a line here does not compile. The few seeds
//! of `tests/integration/seeds.rs` and long sweeps both require the kind, unless its line names another [`Frequency`].

use keymesh_mesh::replica::Input;
use keymesh_wire::body::{Body, EpochMessage};

/// The runs in which a kind has to occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Frequency {
    /// A dozen short runs contain it.
    Common,
    /// It needs a long sweep with rare acts.
    Rare,
    /// The simulator cannot cause it.
    Never,
}

/// A kind of statement or input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kind {
    pub name: &'static str,
    /// The part of the workload that causes it.
    pub origin: &'static str,
    pub frequency: Frequency,
}

macro_rules! kinds {
    (@frequency) => { Frequency::Common };
    (@frequency $named:ident) => { Frequency::$named };
    ($of:ident, $list:ident, $name:ident, $($variant:ident by $who:literal $(is $frequency:ident)?,)*) => {
        /// Every kind and its origin.
        pub const $list: &[Kind] =
            &[$(Kind { name: stringify!($variant), origin: $who, frequency: kinds!(@frequency $($frequency)?) },)*];

        /// Returns the kind's name in the list.
        pub fn $name(of: &$of) -> &'static str {
            match of {
                $($of::$variant { .. } => stringify!($variant),)*
            }
        }
    };
}

kinds! { Body, STATEMENTS, statement,
    MeshGenesis by "begin",
    AdmitNode by "begin, operate",
    RemoveNode by "operate, former_operator" is Rare,
    Endorse by "endorse, endorse_without_right",
    AddAdmin by "admins_change",
    RemoveAdmin by "admins_change",
    SuspendAdmin by "admins_change, operate, bribe",
    LiftSuspension by "admins_change, suspend_briefly",
    Edit by "edit, operate, backdate",
    TenantGenesis by "begin",
    PlaceNode by "placement",
    DisplaceNode by "placement",
    ProposeRoot by "begin, propose_root",
    AttestRoot by "custodians",
    CreateNamespace by "create_namespace, backdate",
    Grant by "begin, role",
    RevokeGrant by "role, backdate",
    CreateKeyring by "create_keyring",
    AttestGeneration by "lessees",
    AccuseGeneration by "lessees, after a false public half of create_keyring",
    CreateKey by "create_key",
    AddVersion by "add_version",
    SetKeyState by "key_state, destroy_yesterday",
    SetOwner by "assign_key",
    SetPolicy by "begin, policy",
    TrustEvidence by "begin, evidence",
    DistrustEvidence by "evidence" is Rare,
    VoteEnrolment by "custodians, after enrol",
    Revoke by "revoke",
    Witness by "custodians",
    Rename by "rename",
    RefreshShares by "refresh",
    ReshareRoot by "reshare",
    Sharing by "custodians",
    OpenGeneration by "open_generation, rotate_due",
    AccuseCustodian by "lessees and agents that were given false partials",
    Block by "custodians, where rights become final",
    DeclareLost by "lose_custodians, lift_or_limit, operate" is Rare,
    Lift by "lift_or_limit, undo_deactivation" is Rare,
    SetEndorsements by "lift_or_limit, change_settings" is Rare,
    Delegate by "team",
    SetQuota by "lift_or_limit, change_settings" is Rare,
    Approve by "approve, team" is Rare,
    ReportFork by "custodians, after copy_disk",
    BeginHistory by "accept" is Rare,
    AssignRoles by "begin, role, team",
    Withdraw by "withdraw" is Rare,
    ForgetInstances by "forget",
    NameVoters by "operate",
    Halt by "halt, operate" is Rare,
    Resume by "halt, operate, recovery" is Rare,
    SetMaxAge by "limit_lifetime, change_settings" is Rare,
    SetExpiry by "limit_lifetime" is Rare,
    ConfirmErasure by "nodes, after destroy_yesterday" is Rare,
    VerifyBackup by "operate" is Rare,
    Restore by "lose_everything, operate" is Rare,
    Resubmitted by "lose_everything, edit" is Rare,
    NameHolders by "recovery, take_precautions" is Rare,
    DealToHolders by "custodians, after recovery" is Rare,
    PassDrill by "recovery" is Rare,
    DealForRecovery by "recover_committee" is Rare,
    ServeHardware by "nodes next to a token, which the simulator lacks" is Never,
    ReplaceRoot by "replace_root" is Rare,
    CopyGeneration by "lessees, after replace_root" is Rare,
    RetireRoot by "replace_root" is Rare,
    AddClient by "client" is Rare,
    RevokeClient by "client" is Rare,
    SetAttributes by "client" is Rare,
    WaiveDenials by "edit, lose_everything" is Rare,
    CopyHeader by "nodes, after copy_header",
    AcceptProvider by "reshare_unsoundly, change_settings" is Rare,
    UseMasks by "use_masks" is Rare,
    SetSecrets by "custodians, after use_masks" is Rare,
    SendSetShares by "recover_committee, after use_masks" is Rare,
    AdoptLevel by "begin",
    SetFleet by "open_fleets, change_fleet",
    VoteKey by "custodians, after add_own_version",
    SetName by "rename, change_settings" is Rare,
    ReplaceAgents by "lose_key" is Rare,
    UndoDeactivations by "lift_or_limit, undo_deactivation" is Rare,
    CountAdditions by "admins_change, suspend_briefly" is Rare,
    Step by "propose_change",
    ProposeChange by "propose_change",
    RequireBackup by "limit_lifetime, change_settings" is Rare,
    SetInheritance by "move_disk" is Rare,
    MarkDisk by "nodes, after move_disk" is Rare,
    VoteTransfer by "custodians, after move_disk" is Rare,
    LendKey by "disk_act, lend_disk" is Rare,
    DeclareUnused by "disk_act, want_unused_key" is Rare,
    ReportNeed by "nodes, after disk_act, want_unused_key" is Rare,
    ReportUse by "nodes, after use_key, lend_disk" is Rare,
    WaiveProof by "waive_proof" is Rare,
    WaiveBackup by "change_settings" is Rare,
    EndVersion by "want_unused_key" is Rare,
    RetireTenant by "lives and the model's tests, because every run needs its tenants to the end" is Never,
}

kinds! { EpochMessage, SHARING_ACTS, sharing_act,
    OfferKey by "recipients",
    CallDeals by "leaders",
    Deal by "holders",
    Complain by "recipients of bad deals" is Rare,
    Propose by "leaders",
    Prepare by "holders",
    Ready by "recipients",
    Commit by "holders",
    Hold by "recipients",
    Erase by "holders, when recipients hold",
}

kinds! { Input, INPUTS, input,
    Submit by "people",
    PeerUp by "links",
    PeerDown by "links",
    Spread by "cores",
    Custody by "cores",
    Repair by "cores, after a share was lost",
    WantLease by "agents",
    Vote by "custodians",
    Accuse by "agents that were given false partials",
    CopyHeader by "copy_header",
    ReportFork by "custodians, after copy_disk",
    ServeHardware by "nodes next to a token, which the simulator lacks" is Never,
    CiphertextLost by "faults",
    Level by "links",
    PinFirstBlock by "operate",
    IssuerKeys by "open_fleets, change_issuer",
    Tick by "time",
}
