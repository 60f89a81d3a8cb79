//! The names and signatures of earlier releases. Each module here adds its items to the module whose path its name spells.

pub mod body {
    pub use crate::body::BlockMessage as BlockAct;
    pub use crate::body::BlockStatement as BlockWord;
    pub use crate::body::EpochMessage as SharingAct;
    pub use crate::body::EpochRef as SharingRef;
    pub use crate::body::EpochStatement as SharingWord;
}

pub mod duration {
    pub use crate::duration::DurationError as SpanError;
}

pub mod entries {
    pub use crate::entries::Anomaly as Unusual;
    pub use crate::entries::CustodyProof as Custody;
    pub use crate::entries::DenialStatus as DenialStanding;
    pub use crate::entries::PendingApprovals as AwaitedReleases;
    pub use crate::entries::TenantOverview as Frame;
}

pub mod root {
    pub use crate::duration as span;

    /// Released versions could contain a deliberate bug for tests. This one never does.
    pub mod mutant {
        pub const COMPILED_IN: bool = false;

        pub const fn takes_forgeries() -> bool {
            false
        }
    }
}

pub mod membership {
    pub use crate::membership::required_statements as telling;
}

pub mod receipt {
    pub use crate::receipt::DetectedFork as Forked;
    pub use crate::receipt::ReceiptSummary as Sighting;
    pub use crate::receipt::VerifiedReceipt as Shown;
}

pub mod right {
    pub use crate::right::AccessStatus as Right;
    pub use crate::right::AccessTerms as Demand;
    pub use crate::right::MIN_GRACE as LEAST_GRACE;
}

pub mod sealing {
    pub use crate::sealing::MAX_INFO as MOST_INFO;
}

pub mod secret {
    pub use crate::secret::wipe_stack_after as leaving_no_trace;
}

pub mod sign {
    pub use crate::sign::SigningError as NoSignature;
    pub use crate::sign::signature_cache as remembered;
}

pub mod statement {
    pub use crate::statement::CheckedStatement as Checked;
}

pub mod text {
    pub use crate::text::decode_armour as unarmoured;
    pub use crate::text::explain_look_alike as look_alike;
    pub use crate::text::explain_parse_error as explained;
    pub use crate::text::trim_copied as typed;
}

pub mod time {
    pub use crate::time::BootTime as Boot;
    pub use crate::time::WallTime as Wall;
}

impl crate::entries::Anomaly {
    #[doc(hidden)]
    pub fn words(self) -> &'static str {
        self.describe()
    }
}
