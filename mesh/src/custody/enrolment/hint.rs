//! What the operator of a refused machine learns: what is wrong, and what to do about it.
//!
//! Each hint is one line of the table below. A new one needs a name that no earlier version used, because nodes send
//! hints to each other by name.

use crate::custody::message::Refusal;
use crate::evidence::EvidenceError;
use crate::evidence::snp::SnpError;
use crate::evidence::tdx::TdxError;

macro_rules! hints {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal: $words:literal,)+) => {
        /// The reason for a refused enrolment, for the operator of the instance. It travels by name, so that a
        /// custodian cannot show its own text to that operator.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Hint {
            $($(#[doc = $doc])+ $variant,)+
        }

        impl Hint {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Returns the name under which it travels between nodes.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns what is wrong and what to do about it.
            pub fn describe(self) -> &'static str {
                match self {
                    $(Self::$variant => $words,)+
                }
            }
        }
    };
}

hints! {
    /// The evidence does not have the format of its kind.
    EvidenceUnreadable = "evidence-unreadable":
        "the evidence cannot be read; let the agent fetch it itself, or pass the file exactly as the cloud's metadata service \
        returns it",
    /// The evidence is well-formed, but no certificate of the tenant signed it.
    EvidenceUntrusted = "evidence-untrusted":
        "the evidence is not signed by a certificate that this tenant trusts; have an admin add the cloud's current \
        certificate with `keymesh evidence trust`",
    /// The evidence names no zone, or one in an unknown form.
    EvidenceZone = "evidence-zone":
        "the evidence names no zone, or one in a form that keymesh does not know; have an admin look up the value with `keymesh \
        audit --kind enrolment --decision refused`, and check whether this cloud and zone are supported",
    /// The evidence names no image, or one in an unknown form.
    EvidenceImage = "evidence-image":
        "the evidence names no image, or one in a form that keymesh does not know; have an admin look up the value with `keymesh \
        audit --kind enrolment --decision refused`, and launch the machine from an image with a normal id",
    /// Another field of the evidence is missing or has an unknown form.
    EvidenceFields = "evidence-fields":
        "a field of the evidence is missing, or has a form that keymesh does not know; have an admin look up its name with \
        `keymesh audit --kind enrolment --decision refused`",
    /// The evidence is too old, or not valid yet.
    EvidenceNotNow = "evidence-not-now":
        "the evidence is not valid at this time; let the agent fetch it again, and if that fails, check this machine's clock",
    /// The evidence was made for another agent, tenant or ticket.
    EvidenceElsewhere = "evidence-elsewhere":
        "the evidence was made for another agent, tenant or launch ticket; let the agent fetch it itself, or request it with \
        the output of `keymesh-agent enrol --ticket FILE --print-challenge`",
    /// The pieces of evidence do not belong together.
    EvidenceApart = "evidence-apart":
        "the pieces of evidence do not belong together; pass exactly one that identifies the instance, and others only of the \
        same instance",
    /// One of Intel's files is missing or has expired.
    TdxFiles = "tdx-files":
        "one of Intel's files for this platform is missing or has expired; have an admin look up which with `keymesh audit \
        --kind enrolment --decision refused`, and add it with `keymesh evidence trust`",
    /// Intel revoked the platform, or rates it as out of date.
    TdxPlatform = "tdx-platform":
        "Intel has revoked this machine's host, or rates it as out of date; start a new machine, or wait until the cloud has \
        updated its hosts",
    /// The tenant does not accept this family of AMD's processors, or its firmware.
    SnpFirmware = "snp-firmware":
        "the tenant does not accept this machine's processor or its firmware; have an admin look up both with `keymesh audit \
        --kind enrolment --decision refused`, and decide with `keymesh evidence trust --amd-firmware`",
    /// The certificate does not belong to the report.
    SnpCertificate = "snp-certificate":
        "AMD's certificate is for another chip or firmware than this machine's; get the current one, and name it as \
        `chip_certificate` in the agent's configuration",
    /// The host can debug or migrate the machine.
    MemoryExposed = "memory-exposed":
        "the host can debug or migrate this machine, so its memory is not protected; start a machine without these features",
    /// The tenant does not accept machines by their ticket alone.
    NoJoins = "no-joins":
        "this tenant does not accept a machine by its launch ticket alone; pass evidence, or have an admin allow it with \
        `keymesh evidence trust --join-tokens`",
    /// The ticket cannot be decoded, or its signature is invalid.
    TicketUnreadable = "ticket-unreadable":
        "the launch ticket is damaged; issue a new one with `keymesh ticket issue`",
    /// The ticket is for another tenant than the request.
    TicketTenant = "ticket-tenant":
        "the launch ticket is for another tenant; issue one for the tenant in the agent's configuration",
    /// The ticket's author is not registered as a launcher.
    TicketLauncher = "ticket-launcher":
        "the launch ticket is not signed by a registered launcher of the tenant; sign it with a launcher's key, or have an \
        admin register the signer with `keymesh launcher add`",
    /// The ticket names another instance.
    TicketInstance = "ticket-instance":
        "the launch ticket names another instance than the one that presents it; issue one for this instance",
    /// The ticket is for another agent's key, or its voucher is invalid.
    TicketAgent = "ticket-agent":
        "the launch ticket is for another agent's key; issue one for this agent, or one that names the instance",
    /// The ticket names a TPM but the evidence shows another one or none, or the ticket names none.
    TicketTpm = "ticket-tpm":
        "the launch ticket does not name this machine's TPM; issue one with `keymesh ticket issue --tpm` and the output of \
        `keymesh-agent identity tpm` on this machine",
    /// The ticket has expired.
    TicketExpired = "ticket-expired":
        "the launch ticket has expired; issue a new one with `keymesh ticket issue`",
    /// The ticket was used by another instance.
    TicketUsed = "ticket-used":
        "another instance has used this launch ticket; issue one for each instance",
    /// The ticket names no instance and was issued after the launch.
    TicketTooLate = "ticket-too-late":
        "the instance is older than its launch ticket; for an instance that is already running, issue a ticket that names it \
        with `keymesh ticket issue --instance`",
    /// The instance was launched after the ticket had expired.
    TicketTooEarly = "ticket-too-early":
        "the instance was launched after its ticket had expired; issue a new one",
    /// The instance is bound to another key.
    OtherKey = "other-key":
        "the instance is bound to another agent's key; if that key is lost, have an admin find it with `keymesh instance list` \
        and revoke it with `keymesh agent revoke`, then enrol with a new ticket that names the instance",
    /// The ticket is older than the revocation of the instance's last key, or names no instance.
    NeedsNewTicket = "needs-new-ticket":
        "the instance's earlier key was revoked; to bind another one, issue a new ticket that names the instance with \
        `keymesh ticket issue --instance`",
    /// The tenant or the launcher has reached a limit of the node.
    TenantFull = "tenant-full":
        "the tenant or this machine's launcher has reached a limit of the nodes; have an admin run `keymesh status`, which \
        names the limit",
    /// The instance is bound to this key with other facts.
    FactsChanged = "facts-changed":
        "this machine has changed since it enrolled: the evidence shows other facts, such as another firmware, image or zone, \
        while policies still use the old ones (see `keymesh evidence facts`); if you made the change, have an admin revoke this \
        agent's key with `keymesh agent revoke`, move the old key file away, make a new key with `keymesh-agent identity new`, \
        and enrol with a new ticket that names the instance; otherwise have an admin run `keymesh instance revoke`",
    /// The key belongs to another instance.
    OtherInstance = "other-instance":
        "this agent's key belongs to another instance, which happens when a disk is copied; make a new key here with \
        `keymesh-agent identity new` and enrol with it",
    /// The instance or the key was revoked.
    Revoked = "revoked":
        "an admin revoked this instance or its agent's key; for a revoked key, make a new one with `keymesh-agent identity \
        new`; for a revoked instance, launch another one",
}

impl Hint {
    /// Returns the hint for evidence that was rejected.
    pub(super) fn from_evidence_error(error: &EvidenceError) -> Self {
        match error {
            EvidenceError::NoJoins => Self::NoJoins,
            EvidenceError::NotNow { .. } => Self::EvidenceNotNow,
            EvidenceError::OtherEnrolment { .. } => Self::EvidenceElsewhere,
            EvidenceError::NoTpm | EvidenceError::OtherTpm | EvidenceError::NoQuote => Self::TicketTpm,
            EvidenceError::NoInstance
            | EvidenceError::TwoProcessors
            | EvidenceError::OtherClaims
            | EvidenceError::TwoIdentities { .. }
            | EvidenceError::OtherInstance { .. } => Self::EvidenceApart,
            EvidenceError::Tdx(TdxError::Missing { .. } | TdxError::Expired { .. }) => Self::TdxFiles,
            EvidenceError::Tdx(TdxError::Revoked | TdxError::OutOfDate { .. }) => Self::TdxPlatform,
            EvidenceError::Tdx(TdxError::Debugging | TdxError::Migration)
            | EvidenceError::Snp(SnpError::Debugging | SnpError::Migration | SnpError::MemoryAliases) => {
                Self::MemoryExposed
            }
            EvidenceError::Snp(
                SnpError::NotAccepted(_)
                | SnpError::LaunchedEarlier(_)
                | SnpError::UnknownFamily { .. }
                | SnpError::UnknownModel,
            ) => Self::SnpFirmware,
            EvidenceError::Snp(SnpError::Signature | SnpError::OtherChip | SnpError::OtherFirmware) => {
                Self::SnpCertificate
            }
            EvidenceError::ShortToken => Self::EvidenceUnreadable,
            EvidenceError::MissingField { field }
            | EvidenceError::FieldType { field }
            | EvidenceError::FieldValue { field, .. } => match *field {
                "availabilityZone" | "zone" => Self::EvidenceZone,
                "imageId" => Self::EvidenceImage,
                _ => Self::EvidenceFields,
            },
            EvidenceError::NotJson | EvidenceError::RepeatedField { .. } | EvidenceError::Fields(_) => {
                Self::EvidenceFields
            }
            _ if error.is_unreadable() => Self::EvidenceUnreadable,
            _ => Self::EvidenceUntrusted,
        }
    }

    /// Returns the hint in a custodian's refusal, if this version knows it.
    pub fn from_refusal(refusal: &Refusal) -> Option<Self> {
        Self::ALL.iter().copied().find(|hint| hint.name() == refusal.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_with_an_unusual_field_is_not_called_untrusted() {
        let about = |field| Hint::from_evidence_error(&EvidenceError::FieldValue { field, value: "a/b".to_owned() });
        assert_eq!([about("availabilityZone"), about("zone")], [Hint::EvidenceZone; 2]);
        assert_eq!(about("imageId"), Hint::EvidenceImage);
        assert_eq!(Hint::from_evidence_error(&EvidenceError::MissingField { field: "imageId" }), Hint::EvidenceImage);
        for other in [EvidenceError::NotJson, EvidenceError::FieldType { field: "accountId" }] {
            assert_eq!(Hint::from_evidence_error(&other), Hint::EvidenceFields, "{other}");
        }
        assert_eq!(Hint::from_evidence_error(&EvidenceError::BadSignature), Hint::EvidenceUntrusted);
    }
}
