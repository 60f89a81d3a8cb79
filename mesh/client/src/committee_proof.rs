//! Determines the custodians of a tenant's roots from signed statements alone.
//!
//! A client trusts a public key if several custodians return the same one. It must not learn from a node which nodes are
//! custodians, because a dishonest node could claim to be the only one. Instead, a node returns the tenant's genesis, whose
//! hash is the tenant's id, and the admins' statements about admins and roots. This module counts the endorsements in them.
//!
//! This evaluation is simpler than the fold's. It processes the statements in the given order, and a proposal counts
//! once more than half of the admins known at that point have signed it. A node can omit statements, and thereby
//! present custodians that the admins agreed on earlier, but it cannot invent any. If the order of concurrent changes
//! makes this count stricter than the fold's, the proof fails, and the client reads the whole document or fails.
//!
//! Admins who were once the majority can also sign another history from then on. Only a client that remembers later admins
//! ([`KnownAdmins`]) is safe from them.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec};
use keymesh_wire::entries::RootEntry;
use keymesh_wire::ids::{PrincipalId, RootId, StatementId, TenantId};
use keymesh_wire::quorum::majority;
use keymesh_wire::statement::CheckedStatement;
use serde::{Deserialize, Serialize};

/// Maximum number of statements in a proof.
pub const STATEMENTS: usize = 4096;

/// Returns true for a proposal that changes who the admins or custodians are.
pub fn is_proposal(body: &Body) -> bool {
    matches!(body, Body::AddAdmin(_) | Body::RemoveAdmin(_) | Body::ProposeRoot(_) | Body::ReshareRoot(_))
}

/// The committees on which a tenant's admins agreed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndorsedCommittees {
    committees: BTreeMap<(RootId, u8), Vec<CommitteeSpec>>,
    /// Those that generated the roots.
    first: BTreeMap<(RootId, u8), CommitteeSpec>,
    /// The reshares among the proposals, with the admins who signed them.
    reshares: BTreeMap<StatementId, BTreeSet<PrincipalId>>,
    admins: KnownAdmins,
}

/// The admins of a tenant after some changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownAdmins {
    /// Their keys and names.
    pub admins: BTreeMap<PrincipalId, String>,
    /// The proposals that led to them.
    changes: BTreeSet<StatementId>,
}

/// An error in a proof of custodians.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitteeProofError {
    #[error("more than {STATEMENTS} statements")]
    TooMany,
    /// A statement is invalid.
    #[error("statement {0} is invalid")]
    Statement(usize),
    /// The first statement is not the genesis of this tenant.
    #[error("the first statement is not the genesis of {0}")]
    NoGenesis(TenantId),
}

/// A proposal that waits for endorsements.
struct Proposal<'s> {
    body: &'s Body,
    required: usize,
    voices: BTreeSet<PrincipalId>,
}

impl EndorsedCommittees {
    /// Counts the endorsements of each proposal. `envelopes` must be in the order in which nodes return them.
    ///
    /// # Errors
    /// [`CommitteeProofError`].
    pub fn verify(tenant: TenantId, envelopes: &[Vec<u8>]) -> Result<Self, CommitteeProofError> {
        Self::verify_after(tenant, envelopes, None)
    }

    /// Like [`EndorsedCommittees::verify`], but starts with the `known` admins instead of the first ones, and skips the
    /// changes that led to them.
    ///
    /// # Errors
    /// [`CommitteeProofError`].
    pub fn verify_after(
        tenant: TenantId,
        envelopes: &[Vec<u8>],
        known: Option<&KnownAdmins>,
    ) -> Result<Self, CommitteeProofError> {
        if envelopes.len() > STATEMENTS {
            return Err(CommitteeProofError::TooMany);
        }
        let checked = envelopes.iter().enumerate();
        let checked = checked.map(|(place, bytes)| {
            CheckedStatement::from_bytes(bytes).map_err(|_| CommitteeProofError::Statement(place))
        });
        let statements: Vec<CheckedStatement> = checked.collect::<Result<_, _>>()?;
        let genesis = statements.first().filter(|first| TenantId::from(first.id()) == tenant);
        let Some(Body::TenantGenesis(genesis)) = genesis.and_then(CheckedStatement::body) else {
            return Err(CommitteeProofError::NoGenesis(tenant));
        };
        let first = genesis.admins.iter().map(|admin| (admin.principal, admin.name.clone())).collect();
        let admins = known.cloned().unwrap_or(KnownAdmins { admins: first, changes: BTreeSet::new() });
        let mut waiting: BTreeMap<StatementId, Proposal<'_>> = BTreeMap::new();
        let mut sworn = Self { admins, ..Self::default() };
        for statement in statements.iter().filter(|statement| statement.document() == tenant.into()) {
            let (author, KnownAdmins { admins, changes }) = (statement.author(), &sworn.admins);
            let Some(body) = statement.body() else { continue };
            let about = match body {
                Body::Endorse(target) => *target,
                // Its author may have been an admin only before the known changes, so that only the endorsements count.
                body if is_proposal(body) && !changes.contains(&statement.id()) => {
                    let required = majority(admins.len());
                    waiting.insert(statement.id(), Proposal { body, required, voices: BTreeSet::new() });
                    statement.id()
                }
                _ => continue,
            };
            let Some(proposal) = waiting.get_mut(&about).filter(|_| admins.contains_key(&author)) else { continue };
            proposal.voices.insert(author);
            if proposal.voices.len() >= proposal.required
                && let Some(proposal) = waiting.remove(&about)
            {
                sworn.carry_out(about, proposal);
            }
        }
        Ok(sworn)
    }

    fn carry_out(&mut self, id: StatementId, Proposal { body, voices, .. }: Proposal<'_>) {
        match body {
            Body::AddAdmin(person) => {
                self.admins.admins.insert(person.principal, person.name.clone());
                self.admins.changes.insert(id);
            }
            Body::RemoveAdmin(gone) => {
                self.admins.admins.remove(gone);
                self.admins.changes.insert(id);
            }
            Body::ProposeRoot(root) => {
                for (place, committee) in (0u8..).zip(&root.committees) {
                    self.committees.entry((id.into(), place)).or_default().push(committee.clone());
                    self.first.insert((id.into(), place), committee.clone());
                }
            }
            Body::ReshareRoot(change) => {
                let place = (change.sharing.root, change.sharing.committee);
                self.committees.entry(place).or_default().push(change.spec.clone());
                self.reshares.insert(id, voices);
            }
            _ => {}
        }
    }

    /// Returns true if the admins agreed on this reshare.
    pub fn has_reshare(&self, change: &StatementId) -> bool {
        self.reshares.contains_key(change)
    }

    /// Returns the admins whose signatures made a reshare count.
    pub fn signers(&self, change: &StatementId) -> impl Iterator<Item = &PrincipalId> {
        self.reshares.get(change).into_iter().flatten()
    }

    /// Returns the admins after all statements.
    pub fn admins(&self) -> &KnownAdmins {
        &self.admins
    }

    /// Returns the committee that generated a root.
    pub fn first(&self, root: RootId, committee: u8) -> Option<&CommitteeSpec> {
        self.first.get(&(root, committee))
    }

    /// Returns true if the admins agreed on all committees of a root.
    pub fn knows_root(&self, root: &RootEntry) -> bool {
        let mut committees = (0u8..).zip(&root.committees);
        !root.committees.is_empty() && committees.all(|(place, known)| self.knows(root.root, place, &known.spec))
    }

    /// Returns true if the admins agreed on a committee, originally or in a later change.
    pub fn knows(&self, root: RootId, committee: u8, spec: &CommitteeSpec) -> bool {
        self.committees.get(&(root, committee)).is_some_and(|known| known.contains(spec))
    }
}
