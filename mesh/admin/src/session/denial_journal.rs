//! The denials that commands signed on this machine. They are signed again if the mesh is restored from an older backup
//! ([`replay`]). The journal also has the lifts of denials, and the additions of admins, who may have signed further ones.
//!
//! The file next to the context has one statement in each line. Before its own signature, a command adds the proposal that it
//! endorses, the denials that it lifts, and those of an admin that it removes. Only its owner can read the file.
//! The steps of a change come directly before its proposal, and only after the change has taken effect, unless all are assignments.

pub mod replay;
pub mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use data_encoding::BASE64URL_NOPAD;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::body::{Body, KeyState, ReplacedAgents, Verdict};
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;

use crate::report::approvals::NO_REQUEST;

/// Maximum size of the file, enough for ten thousand denials.
const MAX_BYTES: u64 = 8 * 1024 * 1024;

/// What one person signed on this machine.
#[derive(Debug, Clone, Default)]
pub struct Journal {
    /// The person's decisions, oldest first, without those that were withdrawn.
    pub decisions: Vec<Decision>,
    /// All statements in the file, including those of other authors.
    known: Vec<CheckedStatement>,
}

/// A statement that a person signed or endorsed.
#[derive(Debug, Clone)]
pub struct Decision {
    /// The person's own statement.
    pub signature: CheckedStatement,
    /// The same, the proposal that it endorses, or a denial of the admin that it removes.
    pub proposal: CheckedStatement,
    /// The content of the proposal.
    pub body: Body,
}

/// Returns true if the journal records signatures under such a statement.
pub(crate) fn is_recorded(body: &Body) -> bool {
    is_denial(body)
        || replay::is_lift(body)
        || matches!(body, Body::AddAdmin(_) | Body::ReplaceAgents(ReplacedAgents { successor: Some(_), .. }))
}

/// Returns true if a statement takes something away, such as an approval, or the support for a proposal.
pub fn is_denial(body: &Body) -> bool {
    match body {
        Body::SetKeyState(change) => change.state != KeyState::Active,
        Body::Approve(approval) => approval.verdict == Verdict::Deny || approval.request == Some(NO_REQUEST),
        Body::Withdraw(_) | Body::SetOwner(_) | Body::SetFleet(_) => true,
        other => other.restricts(),
    }
}

/// Returns the path of the journal that belongs to a context.
pub fn path(context: &Path) -> PathBuf {
    context.with_extension("denials")
}

/// Adds statements to the journal of a context.
pub fn append(context: &Path, statements: &[&CheckedStatement]) -> io::Result<()> {
    append_to(&path(context), statements)
}

fn append_to(path: &Path, statements: &[&CheckedStatement]) -> io::Result<()> {
    if statements.is_empty() {
        return Ok(());
    }
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(folder)?;
    // Held until the end of this function. On file systems without locks, commands can only lose entries when the file
    // is full.
    let _lock = File::open(folder).and_then(|folder| folder.lock().map(|()| folder)).ok();
    // The first line end separates the new lines from one that was written only in part.
    let lines = statements.iter().map(|statement| BASE64URL_NOPAD.encode(statement.bytes()) + "\n");
    let lines: String = std::iter::once("\n".to_owned()).chain(lines).collect();
    if fs::metadata(path).is_ok_and(|known| known.len() + lines.len() as u64 > MAX_BYTES) {
        drop_older_half(path)?;
    }
    let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
    file.write_all(lines.as_bytes())?;
    file.sync_data()
}

fn drop_older_half(path: &Path) -> io::Result<()> {
    let lines = fs::read(path)?;
    let (_, newer) = lines.split_at(lines.len() / 2);
    let start = newer.iter().position(|byte| *byte == b'\n').unwrap_or(newer.len());
    AtomicFile::private(path, &newer[start..])?.replace()
}

/// Reads the statements in a file. Lines that were written only in part are skipped.
fn read_all(path: &Path) -> io::Result<Vec<CheckedStatement>> {
    let lines = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        lines => lines?,
    };
    let decoded = lines.split(|byte| *byte == b'\n').filter_map(|line| BASE64URL_NOPAD.decode(line).ok());
    Ok(decoded.filter_map(|bytes| CheckedStatement::from_bytes(&bytes).ok()).collect())
}

impl Journal {
    /// Reads what `who` signed or endorsed.
    pub fn read(context: &Path, who: &PrincipalId) -> io::Result<Self> {
        Ok(Self::of(read_all(&path(context))?, who))
    }

    pub(super) fn of(mut known: Vec<CheckedStatement>, who: &PrincipalId) -> Self {
        let mut seen = BTreeSet::new();
        known.retain(|statement| seen.insert(statement.id()));
        let by_id: BTreeMap<StatementId, &CheckedStatement> = known.iter().map(|known| (known.id(), known)).collect();
        let withdrawn = known.iter().filter(|statement| statement.author() == *who).filter_map(|statement| {
            match statement.body() {
                Some(Body::Withdraw(signature)) => Some(*signature),
                _ => None,
            }
        });
        let withdrawn: BTreeSet<StatementId> = withdrawn.collect();
        let decision = |signature: &CheckedStatement| {
            let proposal = match signature.body()? {
                Body::Endorse(proposal) => *by_id.get(proposal)?,
                _ => signature,
            };
            let body = proposal.body().filter(|body| is_recorded(body))?.clone();
            Some(Decision { signature: signature.clone(), proposal: proposal.clone(), body })
        };
        let is_for_change = |signature: &CheckedStatement| {
            let proposal =
                if let Some(Body::Endorse(id)) = signature.body() { by_id.get(id).copied() } else { Some(signature) };
            matches!(proposal.and_then(CheckedStatement::body), Some(Body::ProposeChange(_)))
        };
        let (mut own, mut steps) = (Vec::<Decision>::new(), Vec::new());
        for statement in &known {
            if statement.is_step() {
                steps.push(statement);
            } else if statement.author() == *who && !withdrawn.contains(&statement.id()) {
                let of_step = |step: &CheckedStatement| {
                    Some(Decision { signature: statement.clone(), proposal: step.clone(), body: step.body()?.clone() })
                };
                own.extend(steps.drain(..).filter(|_| is_for_change(statement)).filter_map(of_step));
                own.extend(decision(statement));
            }
        }
        let removals = own.iter().filter(|own| matches!(own.body, Body::RemoveAdmin(_)));
        let inherited = removals.flat_map(|removal| {
            known.iter().filter(|denial| replay::is_inherited(&removal.proposal, denial)).filter_map(|denial| {
                let (signature, body) = (removal.signature.clone(), denial.body()?.clone());
                Some(Decision { signature, proposal: denial.clone(), body })
            })
        });
        // Inherited denials come first, so that the person's lifts also end their twins.
        let decisions = inherited.chain(own.iter().cloned()).collect();
        Self { decisions, known }
    }

    /// Returns the decisions in one document.
    pub(crate) fn in_document(&self, document: DocumentId) -> impl Iterator<Item = &Decision> {
        self.decisions.iter().filter(move |decision| decision.proposal.document() == document)
    }

    /// Returns the decisions that take something away.
    pub fn denials(&self) -> impl Iterator<Item = &Decision> {
        self.decisions.iter().filter(|decision| is_denial(&decision.body))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use keymesh_wire::body::{ChangeProposal, Revocation, Step, Subject};
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::testing::document::key_of;

    const DOCUMENT: DocumentId = DocumentId::from_bytes([7; 32]);

    fn signed(name: &str, body: &Body) -> CheckedStatement {
        let parents = vec![StatementId::from_bytes([1; 32])];
        CheckedStatement::sign(body, Some(DOCUMENT), parents, WallTime(5), &key_of(name)).expect("a statement")
    }

    fn revoke(instance: &str) -> Body {
        Body::Revoke(Revocation { subject: Subject::Instance(instance.into()), reason: "stolen".into() })
    }

    #[test]
    fn own_and_endorsed_denials_are_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let context = folder.path().join("deep/context.toml");
        let (ann, bob) = (key_of("ann").principal(), key_of("bob").principal());
        assert!(Journal::read(&context, &ann).expect("no file yet").decisions.is_empty());
        let (first, proposal) = (signed("ann", &revoke("i-1")), signed("ann", &Body::RemoveAdmin(bob)));
        let endorsement = signed("bob", &Body::Endorse(proposal.id()));
        append(&context, &[&first]).expect("written");
        // A full disk can leave a part of a line.
        let path = path(&context);
        let half = fs::read(&path).expect("read")[..40].to_vec();
        OpenOptions::new().append(true).open(&path).and_then(|mut file| file.write_all(&half)).expect("written");
        append(&context, &[&proposal, &endorsement]).expect("written");
        assert_eq!(fs::metadata(&path).expect("the file").permissions().mode() & 0o777, 0o600);
        let bodies = |who| -> Vec<Body> {
            Journal::read(&context, who).expect("read").decisions.into_iter().map(|denial| denial.body).collect()
        };
        assert_eq!(bodies(&ann), [revoke("i-1"), Body::RemoveAdmin(bob)]);
        assert_eq!(bodies(&bob), [Body::RemoveAdmin(bob)]);
    }

    #[test]
    fn the_steps_of_a_change_count_for_the_person_who_signed_after_them() {
        let folder = tempfile::tempdir().expect("a folder");
        let context = folder.path().join("context.toml");
        let removal = Body::Revoke(Revocation { subject: Subject::Fleet("web".into()), reason: "removed".into() });
        let step = signed("ci", &Body::Step(Step::new(StatementId::from_bytes([1; 32]), removal.clone())));
        let proposal = signed("ci", &Body::ProposeChange(ChangeProposal::new(step.id(), None)));
        let (endorsement, later) = (signed("bob", &Body::Endorse(proposal.id())), signed("ann", &revoke("i-1")));
        append(&context, &[&step, &proposal, &endorsement, &later]).expect("written");
        let bodies = |name: &str| -> Vec<Body> {
            let journal = Journal::read(&context, &key_of(name).principal()).expect("read");
            journal.decisions.into_iter().map(|denial| denial.body).collect()
        };
        assert_eq!((bodies("bob"), bodies("ann")), (vec![removal], vec![revoke("i-1")]));
    }

    #[test]
    fn a_full_journal_keeps_the_newer_half() {
        let folder = tempfile::tempdir().expect("a folder");
        let context = folder.path().join("context.toml");
        let denials = ["i-1", "i-2", "i-3", "i-4"].map(|instance| signed("ann", &revoke(instance)));
        append(&context, &denials.each_ref()).expect("written");
        drop_older_half(&path(&context)).expect("shortened");
        let left = Journal::read(&context, &key_of("ann").principal()).expect("read").decisions;
        assert_eq!(left.last().map(|denial| denial.signature.id()), Some(denials[3].id()));
        assert!((1..=2).contains(&left.len()), "{left:?}");
    }
}
