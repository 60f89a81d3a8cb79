//! Follows the proposals, decisions and revocations in all documents of a node, for one collector.
//!
//! They are not in the audit log, because nodes of 0.5.0 could not keep copies of such records. The statements are their record.
//! A document's order of statements can change when the node restarts or forgets a statement, so the newest ones are then
//! examined again.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use keymesh_advisor::news::{Change, Event, Told};
use keymesh_client::atomic_file::AtomicFile;
use keymesh_mesh::state::Document;
use keymesh_wire::ids::{DocumentId, StatementId};
use serde::{Deserialize, Serialize};

/// Minimum number of a document's newest statements that are examined again after its order has changed.
const REPEATED: usize = 4_000;
/// Maximum number of statements that the core examines at once. Most may be on disk.
const AT_ONCE: usize = 1_000;

/// The number of a document's first statements, and the id of the last of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Mark(usize, StatementId);

impl Mark {
    fn after(document: &Document, statements: usize) -> Option<Self> {
        let last = statements.checked_sub(1).filter(|last| *last < document.graph().len())?;
        Some(Self(statements, document.graph().entries().id(last)))
    }

    fn fits(&self, document: &Document) -> bool {
        Self::after(document, self.0) == Some(*self)
    }
}

/// The progress in one document.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Followed {
    /// The statements that are never examined again, unless they are open.
    settled: Option<Mark>,
    told: Told,
    /// The statements that this process has examined.
    #[serde(skip)]
    examined: Option<Mark>,
    /// The number of statements from before the collector was configured.
    #[serde(skip)]
    earlier: usize,
}

impl Followed {
    fn from_now_on(document: &Document) -> Self {
        let earlier = document.graph().len();
        Self { settled: Mark::after(document, earlier.saturating_sub(REPEATED)), earlier, ..Self::default() }
    }

    /// Returns the index of the first statement to examine.
    fn next(&self, document: &Document) -> usize {
        let mut marks = [self.examined, self.settled].into_iter().flatten();
        marks.find(|mark| mark.fits(document)).map_or(0, |mark| mark.0)
    }

    /// Examines the open statements and at most `most` new ones. Returns the number of the new ones.
    fn advance(&mut self, document: &Document, most: usize, news: &mut Vec<(Event, Change)>) -> usize {
        self.settled = self.settled.filter(|mark| mark.fits(document));
        let first = self.next(document);
        let end = document.graph().len().min(first + most);
        let mut indexes = self.told.open(document);
        indexes.extend(first..end);
        for index in indexes {
            let is_earlier =
                (first..self.earlier).contains(&index) || (self.examined.is_none() && index < self.earlier);
            news.extend(self.told.examine(document, index).filter(|_| !is_earlier));
        }
        self.examined = Mark::after(document, end);
        if end >= self.earlier {
            self.earlier = 0;
        }
        if end >= self.settled.map_or(0, |mark| mark.0) + 2 * REPEATED {
            self.settled = Mark::after(document, end - REPEATED);
            self.told.forget_before(document, end - REPEATED);
        }
        end - first
    }
}

/// The progress in all documents. It is `None` for a new collector, which gets no earlier changes.
#[derive(Debug, Clone, Default)]
pub struct Position(Option<Arc<BTreeMap<DocumentId, Followed>>>);

/// The next news of all documents.
#[derive(Debug, Default)]
pub struct Batch {
    pub(super) news: Vec<(Event, Change)>,
    /// True if statements are left.
    pub(super) has_more: bool,
    followed: BTreeMap<DocumentId, Followed>,
}

impl Position {
    pub(super) fn is_new(&self) -> bool {
        self.0.is_none()
    }

    /// Returns what follows. This takes little time if no document has new statements.
    pub fn next<'d>(&self, documents: impl Iterator<Item = &'d Document>) -> Batch {
        let (mut batch, mut left) = (Batch::default(), AT_ONCE);
        for document in documents {
            let mut followed = match self.0.as_ref().map(|all| all.get(&document.id())) {
                None => Followed::from_now_on(document),
                Some(Some(known)) if left == 0 || known.next(document) == document.graph().len() => continue,
                Some(known) => known.cloned().unwrap_or_default(),
            };
            if left > 0 {
                left -= followed.advance(document, left, &mut batch.news);
            }
            batch.followed.insert(document.id(), followed);
        }
        Batch { has_more: left == 0, ..batch }
    }
}

/// A collector's position, and the file that keeps it during a restart.
#[derive(Debug)]
pub(super) struct Changes {
    pub(super) position: Position,
    path: PathBuf,
    is_saved: bool,
}

impl Changes {
    pub(super) fn open(path: PathBuf) -> Self {
        let read = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let position = match read {
            Ok(followed) => Some(Arc::new(followed)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(%error, "cannot read {}; all changes are forwarded again", path.display());
                Some(Arc::default())
            }
        };
        Self { position: Position(position), path, is_saved: true }
    }

    /// Continues after a batch that was sent.
    pub(super) fn pass(&mut self, batch: Batch) {
        self.is_saved &= self.position.0.is_some();
        let all = Arc::make_mut(self.position.0.get_or_insert_default());
        for (document, new) in batch.followed {
            self.is_saved &= all.get(&document).is_some_and(|old| (old.settled, &old.told) == (new.settled, &new.told));
            all.insert(document, new);
        }
    }

    pub(super) async fn save(&mut self) {
        let Some(all) = self.position.0.clone().filter(|_| !self.is_saved) else { return };
        let path = self.path.clone();
        let write = move || {
            let content = serde_json::to_vec(&*all).map_err(io::Error::from);
            if let Err(error) = content.and_then(|content| AtomicFile::private(&path, &content)?.replace()) {
                tracing::warn!(%error, "cannot write {}; after a restart, changes may be skipped or sent twice", path.display());
            }
        };
        // This fails only if the node is stopping.
        let _ = tokio::task::spawn_blocking(write).await;
        self.is_saved = true;
    }
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{DocumentBuilder, policy, revoke, who};
    use keymesh_mesh::state::assembly::assemble;
    use keymesh_wire::body::Body;

    use super::*;

    /// Returns all news, each with the kind of its statement.
    async fn follow(changes: &mut Changes, tenant: &DocumentBuilder) -> Vec<(Event, String)> {
        let document = assemble(tenant.statements().to_vec()).expect("a whole document").document;
        let mut all = Vec::new();
        loop {
            let batch = changes.position.next([&document].into_iter());
            all.extend(batch.news.iter().map(|(event, change)| (*event, String::from_iter(change.kinds.clone()))));
            let has_more = batch.has_more;
            changes.pass(batch);
            if !has_more {
                changes.save().await;
                return all;
            }
        }
    }

    #[tokio::test]
    async fn a_collector_gets_each_later_change_once_although_the_node_restarts() {
        let (dir, mut tenant) =
            (tempfile::tempdir().expect("a directory"), DocumentBuilder::tenant(&["ann", "bob"], 2));
        let restart = || Changes::open(dir.path().join("syslog.changes"));
        tenant.sign("ann", &revoke("i-0"));
        let proposal = tenant.sign("ann", &policy("permit(principal, action, resource);"));
        assert_eq!(follow(&mut restart(), &tenant).await, []);

        tenant.endorse("bob", proposal);
        let mut changes = restart();
        assert_eq!(follow(&mut changes, &tenant).await, [(Event::Decision, "set-policy".to_owned())]);
        (0..=AT_ONCE).for_each(|number| _ = tenant.sign("ann", &revoke(&format!("i-1{number}"))));
        assert_eq!(follow(&mut changes, &tenant).await.len(), AT_ONCE + 1);

        tenant.sign("ann", &Body::RemoveAdmin(who("bob")));
        assert_eq!(follow(&mut restart(), &tenant).await, [(Event::Proposal, "remove-admin".to_owned())]);
        std::fs::write(dir.path().join("syslog.changes"), "damaged").expect("written");
        assert_eq!(follow(&mut restart(), &tenant).await.len(), AT_ONCE + 5);
    }
}
