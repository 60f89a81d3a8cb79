//! The reasons for refusals: each has a stable code, a problem and a remedy.
//!
//! Audit records and errors carry the code next to their text. Programs decide by the code, because a text can contain
//! names that users chose. [`texts`] finds the code if a node wrote none.
//!
//! A reason is for operators. An error carries one only if its text says as much, so unauthorised clients get none.
//!
//! Each reason is one row of the table below. Its code never changes, and a new one needs a code that no earlier version
//! used. `MACHINE` in a remedy stands for the machine's name.

pub mod texts;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! reasons {
    ($($variant:ident = $code:literal: $problem:literal, $remedy:literal;)+) => {
        /// The reason for a refusal.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason {
            $(#[doc = $problem] $variant,)+
        }

        impl Reason {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Returns its name in audit records, errors and messages between nodes.
            pub fn code(self) -> &'static str {
                match self {
                    $(Self::$variant => $code,)+
                }
            }

            /// Returns what is wrong, without any names.
            pub fn problem(self) -> &'static str {
                match self {
                    $(Self::$variant => $problem,)+
                }
            }

            /// Returns what to do about it.
            pub fn remedy(self) -> &'static str {
                match self {
                    $(Self::$variant => $remedy,)+
                }
            }

            /// Returns the problem and the remedy, as the text of an error.
            pub fn describe(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!($problem, "; ", $remedy),)+
                }
            }
        }
    };
}

reasons! {
    // Enrolments.
    EvidenceUnreadable = "evidence-unreadable":
        "the evidence cannot be read",
        "let the agent fetch it itself, or pass the file exactly as the cloud's metadata service returns it";
    EvidenceUntrusted = "evidence-untrusted":
        "the evidence is not signed by a certificate that this tenant trusts",
        "if the cloud has a new certificate, have an admin add it with `keymesh evidence trust`; otherwise the \
        evidence was changed or forged, and `keymesh why` shows what is wrong with it";
    EvidenceIssuer = "evidence-issuer":
        "neither the evidence nor the tenant has all issuers of the certificate in Azure's document",
        "have an admin run `keymesh evidence trust --cloud azure`, and add the intermediate certificates from \
        Microsoft's page \"Azure Certificate Authority details\" with `keymesh evidence trust --kind azure --cert FILE`";
    EvidenceZone = "evidence-zone":
        "the evidence names no zone, or one in a form that keymesh does not know",
        "have an admin look up the value with `keymesh audit --kind enrolment --decision refused`, and check \
        whether this cloud and zone are supported";
    EvidenceImage = "evidence-image":
        "the evidence names no image, or one in a form that keymesh does not know",
        "have an admin look up the value with `keymesh audit --kind enrolment --decision refused`, and launch the \
        machine from an image with a normal id";
    EvidenceFields = "evidence-fields":
        "a field of the evidence is missing, or has a form that keymesh does not know",
        "have an admin look up its name with `keymesh audit --kind enrolment --decision refused`";
    EvidenceNotNow = "evidence-not-now":
        "the evidence is not valid at this time",
        "let the agent fetch it again, and if that fails, check the nodes' clocks with `keymesh status`";
    EvidenceElsewhere = "evidence-elsewhere":
        "the evidence was made for another agent, tenant or launch ticket",
        "let the agent fetch it itself, or request it with the output of `keymesh-agent enrol --ticket FILE \
        --print-challenge`";
    EvidenceApart = "evidence-apart":
        "the pieces of evidence do not belong together",
        "pass exactly one that identifies the instance, and others only of the same instance";
    TdxFiles = "tdx-files":
        "one of Intel's files for this platform is missing or has expired",
        "have an admin look up which with `keymesh audit --kind enrolment --decision refused`, and add it with \
        `keymesh evidence trust`";
    TdxPlatform = "tdx-platform":
        "Intel has revoked this machine's host, or rates it as out of date",
        "start a new machine, or wait until the cloud has updated its hosts; unless the host is revoked, admins can \
        accept the risk with `keymesh evidence trust --tdx-exception`";
    TdxPartition = "tdx-partition":
        "the quote does not come from the most privileged part of this machine",
        "below Azure's paravisor, set `confidential = \"azure\"`; elsewhere, start a machine without partitions";
    SnpFirmware = "snp-firmware":
        "the tenant does not accept this machine's processor or its firmware",
        "have an admin look up both with `keymesh audit --kind enrolment --decision refused`, and decide with \
        `keymesh evidence trust --amd-firmware`; a processor that keymesh does not know needs another host";
    SnpLaunchFirmware = "snp-launch-firmware":
        "this machine was launched under a firmware that the tenant does not accept, and the host has a newer one",
        "stop the machine, and start it again";
    SnpAliases = "snp-aliases":
        "the host's firmware has not checked its memory for aliases, so this machine's memory is not protected",
        "start the machine on another host, or have the cloud update the host's firmware and BIOS";
    SnpPrivilege = "snp-privilege":
        "the report does not come from the most privileged part of this machine (VMPL 0)",
        "let the agent fetch the report itself, in an image whose kernel runs at that level";
    SnpCertificate = "snp-certificate":
        "AMD's certificate is for another chip or firmware than this machine's",
        "get the current one, and name it as `chip_certificate` in the agent's configuration";
    MemoryExposed = "memory-exposed":
        "the host can debug or migrate this machine, so its memory is not protected",
        "start a machine without these features";
    NoJoins = "no-joins":
        "this tenant does not accept a machine by its launch ticket alone",
        "pass evidence, or have an admin allow it with `keymesh evidence trust --join-tokens`";
    TicketUnreadable = "ticket-unreadable":
        "the launch ticket is damaged",
        "issue a new one with `keymesh ticket issue`, or write a new join file with `keymesh machine add MACHINE`";
    TicketTenant = "ticket-tenant":
        "the launch ticket is for another tenant",
        "issue one for the tenant in the agent's configuration, or write a new join file with `keymesh machine add \
        MACHINE`";
    TicketLauncher = "ticket-launcher":
        "the launch ticket is not signed by a registered launcher of the tenant",
        "sign it with a launcher's key, or have an admin register the signer with `keymesh launcher add`; `keymesh \
        inbox` shows whether that still waits for other admins";
    TicketInstance = "ticket-instance":
        "the launch ticket names another instance than the one that presents it",
        "issue one for this instance, or write a new join file with `keymesh machine add MACHINE`";
    TicketAgent = "ticket-agent":
        "the launch ticket is for another agent's key",
        "issue one for this agent, or one that names the instance, or write a new join file with `keymesh machine \
        add MACHINE`";
    TicketTpm = "ticket-tpm":
        "the launch ticket does not name this machine's TPM",
        "issue one with `keymesh ticket issue --tpm` and the output of `keymesh-agent identity tpm` on this machine";
    TpmQuoteMissing = "tpm-quote-missing":
        "the launch ticket names a TPM, but the machine sent no quote from it",
        "enrol with `--evidence tpm`";
    TicketExpired = "ticket-expired":
        "the launch ticket has expired",
        "issue a new one with `keymesh ticket issue`, or write a new join file with `keymesh machine add MACHINE`";
    TicketUsed = "ticket-used":
        "another instance has used this launch ticket",
        "issue one for each instance, or write a new join file with `keymesh machine add MACHINE`";
    TicketTooLate = "ticket-too-late":
        "the instance is older than its launch ticket",
        "for an instance that is already running, issue a ticket that names it with `keymesh ticket issue \
        --instance`";
    TicketTooEarly = "ticket-too-early":
        "the instance was launched after its ticket had expired",
        "issue a new one, or write a new join file with `keymesh machine add MACHINE`";
    OtherKey = "other-key":
        "the instance is bound to another agent's key",
        "if the machine with that key still exists, revoke nothing, and add this one under its own name; only if \
        that key is lost, have an admin find it with `keymesh instance list` and revoke it with `keymesh agent \
        revoke`, then enrol with a new ticket that names the instance";
    NeedsNewTicket = "needs-new-ticket":
        "the instance's earlier key was revoked",
        "to bind another one, issue a new ticket that names the instance with `keymesh ticket issue --instance`, or \
        write a new join file with `keymesh machine add MACHINE`";
    TenantFull = "tenant-full":
        "the tenant or this machine's launcher has reached a limit of the nodes",
        "have an admin run `keymesh status`, which names the limit";
    FactsChanged = "facts-changed":
        "this machine has changed since it enrolled: the evidence shows other facts, such as another firmware, \
        image or zone, while policies still use the old ones (see `keymesh evidence facts`)",
        "if you made the change, have an admin revoke this agent's key with `keymesh agent revoke`, move the old \
        key file away, make a new key with `keymesh-agent identity new`, and enrol with a new ticket that names \
        the instance; otherwise have an admin run `keymesh instance revoke`";
    OtherInstance = "other-instance":
        "this agent's key belongs to another instance, which happens when a disk is copied",
        "revoke nothing, because the original needs that key; on the copy, move the key file away, make a new key \
        with `keymesh-agent identity new`, and enrol again";
    Revoked = "revoked":
        "an admin revoked this instance or its agent's key",
        "if that was a mistake, have an admin run `keymesh revocation lift`; if only the key was revoked, move \
        its file away, make a new one with `keymesh-agent identity new`, and enrol with a new ticket; otherwise \
        launch another instance";

    // Fleets.
    NoFleet = "no-fleet":
        "the tenant has no such fleet",
        "have an admin run `keymesh fleet list`; `keymesh inbox` shows whether it still waits for other admins";
    FleetConflict = "fleet-conflict":
        "the fleet has several definitions, or shares its Azure subscription with another fleet",
        "have admins define it again with `keymesh fleet add`, or revoke one of the two fleets";
    FleetRevoked = "fleet-revoked":
        "an admin revoked this fleet",
        "if that was a mistake, have admins undo it with `keymesh lift`";
    FleetAccount = "fleet-account":
        "this machine is in another cloud account than the fleet",
        "use the join file of a fleet in this account";
    FleetEvidence = "fleet-evidence":
        "the evidence lacks the token or document that this fleet needs, or the token names no instance",
        "run the agent on a machine of the fleet's cloud, with the instance's own role or service account";
    FleetTooLate = "fleet-too-late":
        "this machine was launched more than an hour before its first enrolment",
        "launch a new machine, or write a join file for this one with `keymesh machine add MACHINE`";
    FleetLimit = "fleet-limit":
        "the fleet has reached its hourly limit of new machines",
        "try again later, or have admins check who launches them, and raise it with `keymesh fleet add --hourly`";
    OtherLauncher = "other-launcher":
        "this machine has enrolled through another fleet or launcher",
        "use its first join file, or launch a new machine";
    MembershipEnded = "membership-ended":
        "this machine has not renewed its membership in its fleet",
        "run `keymesh-agent renew` on it, which also shows why a renewal fails";

    // Keys that machines create.
    NoOwnKeys = "no-own-keys":
        "this machine may not create keys, or not in this keyring",
        "enrol it with a fleet or ticket that names a quorum keyring in its scope; a ticket's launcher must be a \
         key-maker there, and the tenant needs the current rules (`keymesh tenant upgrade`)";
    NotOwner = "not-owner":
        "this machine does not own this key",
        "its owner can add a version, or admins with `keymesh key rotate`; `keymesh key assign` would take the key from \
         its owner";
    RootReplaced = "root-replaced":
        "the new key is not sealed to the present root of its keyring",
        "give the machine a new join file, from `keymesh fleet file` or `keymesh machine add MACHINE`";
    MaskOutdated = "mask-outdated":
        "the new key lacks the tenant's present protection against quantum computers",
        "try again; if it lasts, have an admin run `keymesh tenant post-quantum`";
    VersionLimit = "version-limit":
        "this machine has tried to add too many versions to this key",
        "wait up to a day, and try again";
    NewerVersion = "newer-version":
        "the key has a version with a later time",
        "try again; if it lasts, have an admin look up that time with `keymesh key show`";
    KeyQuota = "key-quota":
        "the keyring, a namespace around it or the tenant has reached its quota of keys",
        "have admins raise the quota, or destroy old keys with `keymesh key destroy --orphaned`";
    RetiredTenant = "retired-tenant":
        "the tenant is retired, and gets no new keys",
        "use another tenant";

    // Requests for keys.
    NotEnrolled = "not-enrolled":
        "this machine is not enrolled",
        "unless it is the former agent of a replaced machine, enrol it with a launch ticket from a launcher";
    OtherRoot = "other-root":
        "this machine is not enrolled for this key",
        "enrol it again with a new launch ticket";
    OtherScope = "other-scope":
        "this key is outside the namespace for which the machine was launched",
        "use a key of that namespace, or a launcher of this one";
    QuoteMissing = "quote-missing":
        "this confidential machine sent no fresh quote",
        "add `confidential` to its agent's configuration; if it is there, another machine has a copy of the agent's \
        key, so enrol the original with a new key; `keymesh agent revoke` locks it out until then";
    QuoteInvalid = "quote-invalid":
        "the fresh quote of this confidential machine is invalid",
        "have an admin compare the reason in `keymesh audit` with `keymesh evidence list`";
    Cloned = "cloned":
        "two machines use the same identity, or this one was restored from an old snapshot",
        "have an admin decide which one is real; `keymesh instance list` shows how";
    RolledBack = "rolled-back":
        "the machine's disk is older than at its last request",
        "start it from its newest disk; if you restored it on purpose, have an admin run `keymesh instance accept`";
    NoPolicy = "no-policy":
        "no policy exists for this key yet",
        "have an admin set one with `keymesh policy set`";
    NoPermit = "no-permit":
        "no rule of the policy gives this key to this machine",
        "have an admin run `keymesh why`, which names the rule, or the decision that the machine waits for";
    Forbidden = "forbidden":
        "a rule of the policy forbids this key to this machine",
        "have an admin run `keymesh why`, which names the rule, or the decision that the machine waits for";
    PolicyError = "policy-error":
        "a policy for this key has an error, so it permits nothing",
        "have an admin run `keymesh why`, which names the rule, or the decision that the machine waits for";
    AwaitsApproval = "awaits-approval":
        "approvers have to approve this release first",
        "have them run `keymesh approve`; the console lists the request under Pending";
    PermissionEnded = "permission-ended":
        "the permission ended while the node answered",
        "repeat the request; if it is refused, `keymesh why` shows the reason";
    Halted = "halted":
        "key releases were halted",
        "have admins end the halt with `keymesh halt lift`; if operators halted or restored the whole mesh, \
        `keymesh status` says what to do";
    Restored = "restored":
        "the tenant was restored from a backup, and releases no keys yet",
        "have each admin run `keymesh backup resubmit`";
    NoKey = "no-key":
        "this key does not exist",
        "check the key's name and version in the machine's configuration";
    NoKeyring = "no-keyring":
        "this key's keyring does not exist",
        "check the key's name and version in the machine's configuration";
    NoVersion = "no-version":
        "this version of the key does not exist",
        "check the key's name and version in the machine's configuration; if `keymesh key show KEY` calls the version destroyed, only \
        `keymesh-rescue` can get it, from an earlier backup";
    KeySuspended = "key-suspended":
        "an admin suspended this key",
        "have admins undo that with `keymesh key resume`";
    KeyDestroyed = "key-destroyed":
        "admins decided to destroy this key",
        "until its erasure is final, they can cancel that with `keymesh key destroy KEY --cancel`; \
        afterwards, only `keymesh-rescue` can get it, from an earlier backup; without one, give the machine another key";
    KeyInactive = "key-inactive":
        "this key is not active",
        "give the machine another key, or ask an admin";
    KeyExpired = "key-expired":
        "this key has expired",
        "have admins postpone its end with `keymesh key expire`";
    KeyIsQuorum = "key-is-quorum":
        "the key is in a quorum keyring",
        "pass --class quorum, or write the agent's configuration again with `keymesh agent config`";
    KeyIsLeased = "key-is-leased":
        "the key is in a leased keyring",
        "pass --class leased, or write the agent's configuration again with `keymesh agent config`";
    RequesterTooOld = "requester-too-old":
        "the key is protected against quantum computers, and the requester is too old for that",
        "update the agent, gateway or node that asked";

    // Tokens of issuers.
    IssuerUntrusted = "issuer-untrusted":
        "the tenant does not trust the issuer that the rule names",
        "see `keymesh issuer list`, and have admins trust it with `keymesh issuer trust`";
    IssuerUnreachable = "issuer-unreachable":
        "the issuer's keys could not be fetched",
        "try again; if it lasts, see the error in `keymesh status`, or in the gateway's log";
    TokenKey = "token-key":
        "the token is signed with a key that is not known as the issuer's",
        "check that the token is from this issuer or cluster; new keys are fetched within a minute, but endorsed keys \
        need `keymesh issuer trust` again";
    TokenInvalid = "token-invalid":
        "the token is malformed, or its signature is invalid",
        "send a token exactly as the issuer returns it";
    TokenAudience = "token-audience":
        "the token is for another audience",
        "request a new token for the expected audience";
    TokenTime = "token-time":
        "the token is too old, or not valid yet",
        "request a new token; if that is refused too, check the clocks";
    TokenClaim = "token-claim":
        "a claim of the token differs from the rule",
        "use the identity that the rule names, or have admins change the rule";

    // Clients of gateways.
    NoClient = "no-client":
        "this client is not registered here, or no longer",
        "have an admin register it with `keymesh client add`";
    OnlyForClients = "only-for-clients":
        "this machine is a gateway, and gets these keys only for its clients",
        "use the key through a registered client";
    ClientNotPermitted = "client-not-permitted":
        "this client may not use the key in this way",
        "compare the request with `keymesh client show`, and have an admin add the right with `keymesh client add`";
    ClientUnproven = "client-unproven":
        "the client did not prove its current credential",
        "give the client and its gateway the newest credential, and connect again";
    ClientMachineRevoked = "client-machine-revoked":
        "an admin revoked this machine of the client",
        "if that was a mistake, have an admin register it again; see `keymesh client show`";
    HourlyLimit = "hourly-limit":
        "this client has used up its hourly limit",
        "wait up to an hour, or have an admin raise the limit with `keymesh client add`";
    UnfitForClients = "unfit-for-clients":
        "the key's keyring or root does not support this request of a client",
        "give the client a quorum keyring under a root that supports its protocol; see `keymesh client add --help`";

    // Nodes.
    NotServed = "not-served":
        "the machine asked a node that does not serve this tenant",
        "write the agent's configuration again with `keymesh agent config`; if the node should serve the tenant, \
        see `keymesh status`";
    NoLessee = "no-lessee":
        "no node may release this key",
        "have an admin permit one with `keymesh tenant place`";
    NoCustodians = "no-custodians":
        "too few nodes hold parts of the root key",
        "have an admin run `keymesh root status`, which shows what to do";
    RefusedByCustodians = "refused-by-custodians":
        "other nodes refused their part of the key",
        "see `keymesh audit` for their reasons";
    NodeNotPermitted = "node-not-permitted":
        "the node that asked may not have this",
        "have an admin check the node and its place in the tenant with `keymesh status`";
    ClockDifference = "clock-difference":
        "this machine's clock differs too much from the nodes' clocks",
        "`keymesh-agent status` shows by how much, and `timedatectl set-ntp true` sets it; if it is right, check \
        the nodes' clocks with `keymesh status`";
    NotReady = "not-ready":
        "the node could not take part at that time",
        "try again; if it lasts, see `keymesh status`";
    Unprepared = "unprepared":
        "the node could not apply the policy to this key",
        "try again; if it lasts, have an operator check the node's log";
    InvalidRequest = "invalid-request":
        "the request is invalid",
        "send a new one; if it is refused again, update the program that sends it";
    InvalidCiphertext = "invalid-ciphertext":
        "the key's stored ciphertext is invalid",
        "have an admin check who created this version, and give the machine another one";

    // Add reasons at the end, so that the released ones keep their discriminants.
    NeedsReplacement = "needs-replacement":
        "the instance's earlier key was revoked, and too few admins have agreed that another one gets its keys",
        "have an admin run `keymesh agent replace MACHINE`, and others endorse that";
    Reinstalled = "reinstalled":
        "another agent's key has enrolled as this machine, as happens when its system disk is replaced",
        "have admins decide with `keymesh approve`, unless the fleet's rule lets the new agent inherit the machine's keys";
    AwaitsSilence = "awaits-silence":
        "the owner of this disk has not been silent for as long as the fleet's rule demands",
        "wait, or have admins decide with `keymesh approve`";
    AwaitsAdmins = "awaits-admins":
        "only admins can give this machine the key of this disk",
        "have them decide with `keymesh approve`";
    AwaitsBackup = "awaits-backup":
        "a key has to be in a backup before data depends on it, and that is not confirmed yet",
        "this takes a few seconds; if it lasts, have an admin run `keymesh status`";
    FullQuota = "full-quota":
        "a new key would exceed a quota",
        "destroy some keys, or have admins raise the quota with `keymesh namespace quota`";
    ProofMissing = "proof-missing":
        "the request has no proof that it comes from the enrolled instance",
        "if the machine sent it, update its agent, and run `keymesh-agent doctor` there; in an outage of the cloud, admins \
        can run `keymesh machine waive-proof MACHINE`; otherwise someone has a copy of its disk, which gets no key";
    ProofInvalid = "proof-invalid":
        "the request's proof of its instance is invalid",
        "if the reason in `keymesh audit` names another instance, that one has a copy of the disk, and a waiver would give it \
        the key; if the machine itself cannot boot, have an admin compare the reason with `keymesh issuer list` and \
        `keymesh evidence list`, and run `keymesh machine waive-proof MACHINE` until that is repaired";
    NotShared = "not-shared":
        "another machine owns this key, and no permit that applies is marked `@shared`",
        "have admins decide with `keymesh key assign` or `keymesh key lend`, or share it with `keymesh machine add MACHINE \
        --key KEY`";
    KeyOfClients = "key-of-clients":
        "this key belongs to clients of gateways, and is released only for them",
        "use it through a registered client, or give the machine another key";
}

impl Reason {
    /// Returns the reason with this code, if this version knows it.
    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.code() == code)
    }

    /// Returns the reason of a refusal in an audit record: the one with this code, or else the one that its text shows.
    pub fn recorded(code: Option<&str>, text: &str) -> Option<Self> {
        code.map_or_else(|| texts::of_record(text), Self::from_code)
    }
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.code())
    }
}

/// Reads a code. One of a later version counts as absent.
pub(crate) fn if_known<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Reason>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.as_deref().and_then(Reason::from_code))
}

#[cfg(test)]
mod tests;
