//! The warnings that this computer's user has accepted. The warnings follow from the signed history, so without the file they return.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::open_work::OpenWork;
use keymesh_advisor::situation::earlier::Survived;
use keymesh_advisor::situation::losses::Loss;
use keymesh_wire::ids::{DocumentId, PrincipalId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use crate::error::AdminError;
use crate::session::env::Env;
use crate::session::holder_exchange::{read, write};

/// The extension of the file next to the context.
const NOTE: &str = "accepted";
const MAX_NOTE_BYTES: usize = 4 * 1024 * 1024;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Accepted(BTreeMap<DocumentId, InDocument>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct InDocument {
    /// The accepted losses, each with the decision that caused it. If a later one causes it again, it warns again.
    pub losses: Survived,
    /// The rows about backups that this computer has seen the document with. No statement records them.
    pub seen_backups: BTreeSet<Loss>,
    /// The dismissed work, by person or node, time of the removal, and topic.
    work: BTreeSet<(PrincipalId, WallTime, String)>,
}

impl Accepted {
    pub fn read(env: &Env) -> Self {
        let path = env.context_path().map(|context| context.with_extension(NOTE));
        path.and_then(|path| read(&path, MAX_NOTE_BYTES, "a note")).unwrap_or_default()
    }

    pub fn save(&self, env: &Env) -> Result<(), AdminError> {
        write(&env.context_path()?.with_extension(NOTE), self, true)
    }

    pub fn of(&mut self, document: DocumentId) -> &mut InDocument {
        self.0.entry(document).or_default()
    }
}

impl InDocument {
    pub fn dismiss(&mut self, item: &OpenWork) {
        self.work.insert(key_of(item));
    }

    pub fn is_dismissed(&self, item: &OpenWork) -> bool {
        self.work.contains(&key_of(item))
    }
}

fn key_of(item: &OpenWork) -> (PrincipalId, WallTime, String) {
    (item.who, item.since, item.work.topic().to_owned())
}
