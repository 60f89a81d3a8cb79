//! Proves with each request that this machine is the enrolled member of its fleet ([`keymesh_wire::proof`]).
//!
//! A file next to the agent's key names the source of the machine's evidence. It exists once nodes have confirmed that the tenant's rules
//! know the proof, because earlier nodes cannot read one. It has no secret, and all users can read it, so that a gateway finds it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::system;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece, kind_named};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::proof::{EVIDENCE_LIFE, InstanceProof, Prover};
use keymesh_wire::sign::Identity;
use keymesh_wire::text;
use keymesh_wire::time::BootTime;
use serde::{Deserialize, Serialize};

use crate::metadata::{self, Metadata, Sts};

const MAX_BYTES: usize = 256 * 1024;
/// Maximum number of Azure's issuers whose certificates are stored.
const MAX_ISSUERS: usize = 8;
/// Timeout of one query to the metadata service.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum pause after a failure.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// The last evidence of this process, which serves all its volumes.
static EVIDENCE: Mutex<Option<Attempt>> = Mutex::new(None);

/// The way in which a member gets its evidence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProofFile {
    provider: String,
    sts: Sts,
    /// The certificates above Azure's signing certificate in base64, by the address of its issuer. A boot then needs no download.
    intermediates: BTreeMap<String, Vec<String>>,
}

impl ProofFile {
    /// Returns the path of the file for the agent's key at `identity`.
    pub fn beside(identity: &Path) -> PathBuf {
        identity.with_extension("proof")
    }

    fn read(path: &Path) -> Result<Self, String> {
        let text = text::read(path, MAX_BYTES).map_err(|error| error.to_string())?;
        serde_json::from_str(&text)
            .map_err(|error| format!("{} is damaged: {error}; run `keymesh-agent renew`", path.display()))
    }

    /// Records how the machine got the `pieces` that custodians have just accepted. An unchanged file stays as old as it is,
    /// because an initramfs contains it.
    ///
    /// # Errors
    /// I/O errors of writing it.
    pub fn update(path: &Path, provider: &str, sts: &Sts, pieces: &[Piece]) -> io::Result<()> {
        let before = Self::read(path).ok();
        let mut intermediates = before.as_ref().map(|file| file.intermediates.clone()).unwrap_or_default();
        for piece in pieces.iter().filter(|piece| piece.kind == EvidenceKind::AzureAttestedDocument) {
            let Some((issuer, above)) =
                piece.parts.split_first().and_then(|(first, rest)| Some((metadata::issuer_of(first)?, rest)))
            else {
                continue;
            };
            if intermediates.len() >= MAX_ISSUERS && !intermediates.contains_key(issuer) {
                intermediates.pop_first();
            }
            // A failed download does not replace an earlier one.
            let stored = intermediates.entry(issuer.to_owned()).or_default();
            if !above.is_empty() {
                *stored = above.iter().map(|certificate| BASE64.encode(certificate)).collect();
            }
        }
        let file = Self { provider: provider.to_owned(), sts: sts.clone(), intermediates };
        if before.as_ref() == Some(&file) {
            return Ok(());
        }
        let draft = AtomicFile::private(path, &serde_json::to_vec_pretty(&file)?)?;
        std::fs::set_permissions(draft.path(), std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
        draft.replace()?;
        // The evidence in memory may have an outdated certificate.
        *EVIDENCE.lock().unwrap_or_else(PoisonError::into_inner) = None;
        Ok(())
    }

    fn evidence(&self, address: SocketAddr, challenge: &Challenge) -> Result<Piece, metadata::MetadataError> {
        let kind = kind_named(&self.provider);
        let cloud = Metadata::connect_to(address, TIMEOUT, kind)?;
        if kind == Some(EvidenceKind::AwsInstanceIdentity) {
            return cloud.role_token(&self.sts, challenge);
        }
        let piece = cloud.document(challenge)?;
        let Some(message) = piece.parts.first().filter(|_| piece.kind == EvidenceKind::AzureAttestedDocument) else {
            return Ok(piece);
        };
        Ok(match metadata::issuer_of(message).and_then(|issuer| self.intermediates.get(issuer)) {
            Some(stored) => {
                let above = stored.iter().filter_map(|text| BASE64.decode(text.as_bytes()).ok());
                Piece::new(piece.kind, [message.to_vec()].into_iter().chain(above))
            }
            // If the download fails, the tenant may still have the issuer.
            None => metadata::with_intermediates(message.to_vec(), &[], TIMEOUT).unwrap_or(piece),
        })
    }
}

/// The cloud of this machine, as the source of proofs for one agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudProver {
    /// The [`ProofFile`]. It may appear while the process runs.
    pub file: PathBuf,
    pub metadata: SocketAddr,
    pub agent: PrincipalId,
}

/// The key in memory with its evidence, or the reason why there is none.
type Outcome = Result<Arc<(Identity, Piece)>, String>;

struct Attempt {
    prover: CloudProver,
    until: BootTime,
    outcome: Outcome,
}

impl CloudProver {
    /// Gets the evidence ahead of a request, whose time is limited.
    ///
    /// # Errors
    /// The reason why requests have no proof now, if this machine sends proofs.
    pub fn prepare(&self) -> Result<(), String> {
        self.evidence().transpose().map(drop)
    }

    fn evidence(&self) -> Option<Outcome> {
        // Other threads wait for this one's evidence.
        let mut last = EVIDENCE.lock().unwrap_or_else(PoisonError::into_inner);
        let (began, started) = (system::boot(), Instant::now());
        if let Some(attempt) = last.as_ref().filter(|last| last.prover == *self && began < last.until) {
            return Some(attempt.outcome.clone());
        }
        let outcome = self.file.exists().then(|| self.fetch())?;
        // A cloud that hangs must not delay each request, in case admins have waived the proof.
        let pause = keymesh_wire::time::Millis(
            u64::try_from((4 * started.elapsed()).max(MIN_PAUSE).as_millis()).unwrap_or_default(),
        );
        let until = if outcome.is_ok() { began.plus(EVIDENCE_LIFE) } else { system::boot().plus(pause) };
        Some(last.insert(Attempt { prover: self.clone(), until, outcome }).outcome.clone())
    }

    fn fetch(&self) -> Outcome {
        let key = Identity::generate(&mut system::randomness());
        let challenge = Challenge::of_instance(&self.agent, &key.principal());
        let evidence =
            ProofFile::read(&self.file)?.evidence(self.metadata, &challenge).map_err(|error| error.to_string())?;
        Ok(Arc::new((key, evidence)))
    }
}

impl Prover for CloudProver {
    fn prove(&self, request: &Challenge) -> Option<InstanceProof> {
        let (key, evidence) = &*self.evidence()?.ok()?;
        Some(InstanceProof::sign(key, evidence.clone(), request))
    }
}
