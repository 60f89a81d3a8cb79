//! All kinds of statements and inputs, with the part of the workload that causes them.
//!
//! One macro creates the lists and the matches. A new kind in the core without a line here does not compile, and a line
//! whose kind never occurs fails `tests/seeds.rs`.

use keymesh_mesh::replica::Input;
use keymesh_wire::body::{Body, EpochMessage};

macro_rules! kinds {
    ($of:ident, $list:ident, $name:ident, $($variant:ident by $who:literal,)*) => {
        /// Every kind and its origin.
        pub const $list: &[(&str, &str)] = &[$((stringify!($variant), $who),)*];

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
    RemoveNode by "operate, former_operator",
    Endorse by "endorse, endorse_without_right",
    AddAdmin by "admins_change",
    RemoveAdmin by "admins_change",
    SuspendAdmin by "admins_change, operate, bribe",
    LiftSuspension by "admins_change",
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
    DistrustEvidence by "evidence",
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
    DeclareLost by "lose_custodians, lift_or_limit, operate",
    Lift by "lift_or_limit",
    SetEndorsements by "lift_or_limit",
    Delegate by "team",
    SetQuota by "lift_or_limit",
    Approve by "approve, team",
    ReportFork by "custodians, after copy_disk",
    BeginHistory by "accept",
    AssignRoles by "begin, role, team",
    Withdraw by "withdraw",
    ForgetInstances by "forget",
    NameVoters by "operate",
    Halt by "halt, operate",
    Resume by "halt, operate, recovery",
    SetMaxAge by "limit_lifetime",
    SetExpiry by "limit_lifetime",
    ConfirmErasure by "nodes, after destroy_yesterday",
    VerifyBackup by "operate",
    Restore by "lose_everything, operate",
    Resubmitted by "lose_everything, edit",
    NameHolders by "recovery, take_precautions",
    DealToHolders by "custodians, after recovery",
    PassDrill by "recovery",
    DealForRecovery by "recover_committee",
    ServeHardware by "nodes next to a token, which the simulator lacks",
    ReplaceRoot by "replace_root",
    CopyGeneration by "lessees, after replace_root",
    RetireRoot by "replace_root",
    AddClient by "client",
    RevokeClient by "client",
    SetAttributes by "client",
    WaiveDenials by "edit",
    CopyHeader by "nodes, after copy_header",
    AcceptProvider by "reshare_unsoundly",
    UseMasks by "use_masks",
    SetSecrets by "custodians, after use_masks",
    SendSetShares by "recover_committee, after use_masks",
    AdoptLevel by "begin",
    SetFleet by "open_fleets, change_fleet",
    VoteKey by "custodians, after add_own_version",
    SetName by "rename",
    ReplaceAgents by "lose_key",
    UndoDeactivations by "lift_or_limit",
    CountAdditions by "admins_change",
}

kinds! { EpochMessage, SHARING_ACTS, sharing_act,
    OfferKey by "recipients",
    CallDeals by "leaders",
    Deal by "holders",
    Complain by "recipients of bad deals",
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
    ServeHardware by "nodes next to a token, which the simulator lacks",
    CiphertextLost by "faults",
    Level by "links",
    PinFirstBlock by "operate",
    IssuerKeys by "open_fleets, change_issuer",
    Tick by "time",
}
