//! Warnings that arise while an operation reads or changes a document.
//!
//! They are no part of one report, because any operation can meet them. [`Env::warnings`] returns them.
//!
//! [`Env::warnings`]: crate::session::env::Env::warnings

use std::fmt;

use serde::Serialize;

/// A reason to doubt a result, or a consequence that the user may not expect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Warning {
    pub kind: WarningKind,
    /// The warning as text. Its wording can change.
    pub message: String,
}

/// The subject of a warning. Scripts rely on these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum WarningKind {
    /// Only one node shows the tenant, so the result may be out of date.
    OneNode,
    /// The nodes show a history that the admins known to this context did not choose.
    DoubtedHistory,
    /// A node returned an invalid copy of a document.
    FalseDocument,
    /// Custodians return different entries.
    Disagreement,
    /// The signer's roles may hide a part of the result.
    Hidden,
    /// Too few nodes acknowledged a change.
    Unconfirmed,
    /// Some nodes refused a change that others accepted.
    Partition,
    /// A change has not reached some nodes yet.
    Behind,
    /// A change gives access that the user may not intend.
    WiderAccess,
    /// Keys or evidence have less protection than the tenant could give them.
    WeakProtection,
    /// Keys may be lost.
    LossOfKeys,
    /// A fleet's machines cannot use their join file.
    JoinFile,
    /// A file could not be written or deleted.
    File,
    /// This machine's clock is wrong.
    Clock,
    /// A change ends access that the user may want to keep.
    LostAccess,
    /// A fleet's user data may not do what the user intends.
    UserData,
    /// A node may be unable to use a destination of its continuous backups.
    Destination,
    /// A decision can conflict with another one.
    Conflict,
    /// A node or document could not be read, so the result may lack something.
    Unread,
    /// A source of backups is damaged or has gaps.
    Damage,
    /// An option or a change does less than the user may expect.
    LimitedEffect,
    /// An earlier reshare can take effect instead of this one.
    EarlierReshare,
    /// One more lost key would prevent all changes of admins or operators.
    Lockout,
    /// The mesh survives fewer losses after a change.
    LostRedundancy,
    /// A node's advertised name has an address that other networks cannot reach.
    PrivateAddress,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use WarningKind::{Behind, Clock, Disagreement, Hidden, LimitedEffect, Unread};
        // These are common, and rarely need any action.
        let label = if matches!(self.kind, Behind | Clock | Disagreement | Hidden | LimitedEffect | Unread) {
            "note"
        } else {
            "WARNING"
        };
        write!(f, "{label}: {}", self.message)
    }
}
