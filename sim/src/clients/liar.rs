//! A node that lies to clients. It is a filter on responses: towards other nodes, its core stays honest.

use std::sync::Arc;

use keymesh_entries::visible_part::VisiblePart;
use keymesh_mesh::view::View;
use keymesh_wire::api::{Enrolled, NodeInfo, Release, Submitted};
use keymesh_wire::body::{Body, CommitteeSpec, TenantGenesis};
use keymesh_wire::entries::{
    AwaitedEntry, KeyEntry, Page, Parents, Stage, StatementPage, StatementProgress, StatementQuery,
};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::WireError;
use keymesh_wire::fleet::{FleetMembership, OwnVersionAdded, SealingKeys, VersionRequest};
use keymesh_wire::ids::{DocumentId, KeyId, MeshId, StatementId, TenantId, VersionId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use rand_chacha::ChaCha20Rng;
use rand_core::Rng as _;

use super::TENANT;
use super::call::{Answer, Call, Failure, Part, json, malformed};
use super::false_root::FalseRoot;
use super::gaps::Gaps;
use super::routes::{Door, statements_of};
use crate::draw;
use crate::people::{Signer, nonce};
use crate::world::World;

const DAY: u64 = 24 * 3_600_000;

/// A way to deceive clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    /// Shows the tenant as it was earlier but claims the most statements, and releases the first version of a key.
    OldState,
    /// Shows empty lists, and refuses releases.
    Omission,
    /// Drops one element of some list from its answers.
    Gap,
    /// Releases its own bytes for any key, and claims that quorum keys are leased.
    InventedKey,
    /// Answers for any key with its own root, and claims that leased keys are quorum keys.
    InventedRoot,
    /// Shows its own public key for every generation, and another launcher to a machine that creates a key.
    FalsePublics,
    /// Shows its own public keys, and itself as the only custodian.
    OwnCommittee,
    /// Lists a tenant of its own under the name of the real one.
    Namesake,
    /// Shows a time that is a day ago, and memberships that last a day longer.
    FalseTime,
    /// Announces another page after each one.
    EndlessPages,
    /// Adds bytes to documents that are no statement.
    InvalidDocument,
    /// Names a parent that does not exist.
    FalseParents,
    /// Drops statements and machines' own versions, and claims that they are in effect.
    FalseAcknowledgement,
    /// Lists a request of another agent under the name of each machine that waits for approval.
    FalseRequest,
    /// Refuses all statements, enrolments and machines' own versions.
    Refusal,
    /// Accepts connections, but never responds.
    Silence,
}

impl Lie {
    pub(super) const TO_AGENTS: [Self; 6] =
        [Self::OldState, Self::Omission, Self::Gap, Self::InventedKey, Self::InventedRoot, Self::Silence];
    pub(super) const TO_MEMBERS: [Self; 8] = [
        Self::Omission,
        Self::Gap,
        Self::InventedRoot,
        Self::FalsePublics,
        Self::FalseTime,
        Self::FalseAcknowledgement,
        Self::Refusal,
        Self::Silence,
    ];
    pub(super) const TO_READERS: [Self; 7] = [
        Self::OldState,
        Self::Omission,
        Self::Gap,
        Self::Namesake,
        Self::EndlessPages,
        Self::InvalidDocument,
        Self::Silence,
    ];
    pub(super) const TO_WRITERS: [Self; 12] = [
        Self::OldState,
        Self::Omission,
        Self::Gap,
        Self::FalsePublics,
        Self::OwnCommittee,
        Self::Namesake,
        Self::EndlessPages,
        Self::InvalidDocument,
        Self::FalseParents,
        Self::FalseAcknowledgement,
        Self::Refusal,
        Self::Silence,
    ];
}

/// A tenant as the liar had it at some time.
#[derive(Debug)]
struct Past {
    tenant: TenantId,
    view: Arc<View>,
    statements: Vec<Vec<u8>>,
}

#[derive(Debug)]
pub(super) struct Liar {
    pub node: usize,
    /// The other nodes of its provider, if they tell the same lies.
    pub allies: Vec<usize>,
    pub gaps: Gaps,
    /// What it does at present.
    pub lie: Option<Lie>,
    past: Option<Past>,
    root: Option<FalseRoot>,
    /// The genesis of its own tenant.
    namesake: Option<CheckedStatement>,
    rng: ChaCha20Rng,
}

impl Liar {
    /// Makes a node the liar. Its own tenant names the `victim` as an admin, so that the victim may read it.
    pub fn new(world: &World, node: usize, (mesh, victim): (MeshId, &Signer), mut rng: ChaCha20Rng) -> Self {
        let founder = Signer::new("eve", &mut rng);
        let genesis = Body::TenantGenesis(TenantGenesis {
            mesh,
            name: TENANT.into(),
            admins: vec![founder.person(), victim.person()],
            endorsements: 1,
            nodes: vec![world.node(node).placement()],
            salt: nonce(&mut rng),
        });
        let namesake = founder.sign(None, Vec::new(), 0, &genesis);
        Self { node, namesake: Some(namesake), ..Self::idle(rng) }
    }

    /// Returns the liar of a story without lies.
    pub fn idle(rng: ChaCha20Rng) -> Self {
        Self {
            node: 0,
            allies: Vec::new(),
            gaps: Gaps::default(),
            lie: None,
            past: None,
            root: None,
            namesake: None,
            rng,
        }
    }

    /// Returns true if this node lies.
    pub(crate) fn controls(&self, node: usize) -> bool {
        node == self.node || self.allies.contains(&node)
    }

    /// Draws the element for the next [`Lie::Gap`].
    pub(crate) fn draw_gap(&mut self) {
        let list = draw::place(&mut self.rng, self.gaps.lists() + 1);
        self.gaps.choose(list, draw::place(&mut self.rng, 60));
    }

    fn namesake(&self) -> &CheckedStatement {
        self.namesake.as_ref().expect("a story with lies")
    }

    /// Keeps the present state of a tenant for [`Lie::OldState`].
    pub(crate) fn remember(&mut self, world: &World, tenant: TenantId) {
        let node = world.node(self.node);
        let statements = node.replica().and_then(|replica| replica.statements(&tenant.into()));
        self.past =
            node.view().zip(statements).map(|(view, statements)| Past { tenant, view: view.clone(), statements });
    }

    pub fn answer(&mut self, door: &mut Door<'_>, call: Call) -> Answer {
        match call {
            _ if self.does(Lie::Silence) => Err(Failure::Silence),
            call if self.does(Lie::Gap) => {
                let mut answer = serde_json::from_slice(&door.answer(call)?).map_err(malformed)?;
                self.gaps.cut("", &mut answer);
                json(answer)
            }
            Call::Release(asked) if self.does(Lie::InventedKey) => self.invent_key(door, &asked),
            Call::QuorumRelease(asked, _) if self.does(Lie::InventedRoot) => {
                let request = Verified::from_bytes(&asked.request).map_err(malformed)?;
                let root = self.root.get_or_insert_with(|| FalseRoot::generate(&mut self.rng));
                let (view, identity) = (door.view()?, &door.world.node(self.node).identity);
                json(root.answer(&view, identity, &request, &mut self.rng).ok_or_else(WireError::refused)?)
            }
            Call::Release(_) | Call::QuorumRelease(..)
                if matches!(self.lie, Some(Lie::Omission | Lie::InventedKey | Lie::InventedRoot)) =>
            {
                Err(WireError::refused().into())
            }
            Call::Release(asked) if self.does(Lie::OldState) => {
                let first = versions(door, &asked).first().copied();
                door.release(&Release { version: asked.version.or(first), ..asked })
            }
            Call::Submit(submit) if self.does(Lie::FalseAcknowledgement) => {
                json(Submitted { statements: statements_of(&submit).iter().map(CheckedStatement::id).collect() })
            }
            Call::AddOwnVersion(asked) if self.does(Lie::FalseAcknowledgement) => {
                let request: Verified<VersionRequest> = Verified::from_bytes(&asked.request).map_err(malformed)?;
                json(OwnVersionAdded { key: request.key, version: request.version })
            }
            Call::Enrol(_) if self.does(Lie::FalseTime) => {
                let real: Enrolled = serde_json::from_slice(&door.answer(call)?).map_err(malformed)?;
                let later = |time: WallTime| WallTime(time.0 + DAY);
                let membership = real.membership.map(|real| FleetMembership {
                    renews: later(real.renews),
                    until: later(real.until),
                    ..real
                });
                json(Enrolled { membership, ..real })
            }
            Call::SealingKeys if self.does(Lie::InventedRoot) || self.does(Lie::FalsePublics) => {
                let real: SealingKeys = serde_json::from_slice(&door.answer(call)?).map_err(malformed)?;
                if self.does(Lie::FalsePublics) {
                    return json(SealingKeys { launcher: "deploy".into(), ..real });
                }
                let root = self.root.get_or_insert_with(|| FalseRoot::generate(&mut self.rng));
                json(SealingKeys { committees: root.committees(), ..real })
            }
            Call::Submit(_) | Call::Enrol(_) | Call::AddOwnVersion(_) if self.does(Lie::Refusal) => {
                Err(WireError::refused().into())
            }
            Call::Node if self.does(Lie::FalseTime) => {
                let info = door.info()?;
                json(NodeInfo { time: WallTime(info.time.0 - DAY), ..info })
            }
            Call::Status => {
                let mut status = door.status()?;
                for shown in status.documents.iter_mut().filter(|shown| shown.name == TENANT) {
                    if self.does(Lie::OldState) {
                        shown.statements += 1;
                    } else if self.does(Lie::Namesake) {
                        shown.document = self.namesake().id().into();
                    }
                }
                json(status)
            }
            Call::Read(document, Part::Statements(_), _)
                if self.namesake.as_ref().is_some_and(|own| document == own.id().into()) =>
            {
                json(StatementPage { statements: vec![self.namesake().bytes().to_vec()], next: None })
            }
            Call::Read(document, part, _) => self.read(door, document, &part),
            call => door.answer(call),
        }
    }

    fn read(&mut self, door: &mut Door<'_>, document: DocumentId, part: &Part) -> Answer {
        let past = self.past.as_ref().filter(|past| self.does(Lie::OldState) && document == past.tenant.into());
        let view = past.map_or(door.view()?, |past| past.view.clone());
        let empty = |next: Option<String>| json(Page::<KeyEntry, String> { entries: Vec::new(), next });
        match part {
            Part::Statements(StatementQuery { after }) => {
                let after = after.unwrap_or_default();
                let now = door.replica()?.statements(&document).unwrap_or_default();
                let mut statements = past.map_or(now, |past| past.statements.clone());
                if self.does(Lie::Omission) || self.does(Lie::EndlessPages) {
                    statements.truncate(1);
                }
                if self.does(Lie::InvalidDocument) {
                    statements.push(vec![1, 2, 3]);
                }
                let next = self.does(Lie::EndlessPages).then_some(after + statements.len() as u64);
                json(StatementPage { statements, next })
            }
            Part::Keys(query) if self.does(Lie::EndlessPages) => {
                empty(Some(KeyId::from_bytes(successor(query.after.as_ref().map(KeyId::as_bytes))).to_string()))
            }
            Part::Revocations(query) if self.does(Lie::EndlessPages) => {
                let next = successor(query.after.as_ref().map(StatementId::as_bytes));
                empty(Some(StatementId::from_bytes(next).to_string()))
            }
            // The same page again.
            Part::Instances(_) if self.does(Lie::EndlessPages) => empty(Some("a".to_owned())),
            Part::Keys(_) | Part::Instances(_) | Part::Revocations(_) if self.does(Lie::Omission) => empty(None),
            Part::Overview if self.does(Lie::FalsePublics) || self.does(Lie::OwnCommittee) => {
                let tenant = view.tenant(&document.into()).ok_or_else(WireError::refused)?;
                let mut overview = VisiblePart::Whole(tenant.clone()).overview()?;
                let generations = overview.keyrings.iter_mut().flat_map(|keyring| &mut keyring.generations);
                generations.for_each(|shown| shown.generation.public = door.world.node(self.node).card.sealing);
                if self.does(Lie::OwnCommittee) {
                    let alone = CommitteeSpec { members: vec![view.me], threshold: 1, faults: 0 };
                    let committees = overview.roots.iter_mut().flat_map(|root| &mut root.committees);
                    committees.for_each(|committee| committee.spec = alone.clone());
                }
                json(overview)
            }
            Part::Parents if self.does(Lie::FalseParents) => json(Parents { parents: vec![self.namesake().id()] }),
            Part::Progress(_) if self.does(Lie::FalseAcknowledgement) => {
                json(StatementProgress { stage: Stage::Effective, connected: Vec::new() })
            }
            Part::Approvals if self.does(Lie::FalseRequest) => {
                let caller = door.caller(&view);
                let mut shown = door.approvals(&view, caller.as_ref(), document)?;
                let agents = view.tenant(&document.into()).into_iter().flat_map(|tenant| tenant.agents.keys());
                let other = agents.copied().find(|agent| shown.waiting.iter().all(|entry| entry.agent != *agent));
                let forged = |entry: &AwaitedEntry| Some(AwaitedEntry { agent: other?, ..entry.clone() });
                shown.waiting.extend(shown.waiting.clone().iter().filter_map(forged));
                json(shown)
            }
            part => door.read(&view, document, part),
        }
    }

    /// Releases random bytes as the newest version, or as one that does not exist.
    fn invent_key(&mut self, door: &mut Door<'_>, asked: &Release) -> Answer {
        let (mut key, mut invented) = (vec![0; 32], [0; 16]);
        self.rng.fill_bytes(&mut key);
        self.rng.fill_bytes(&mut invented);
        let newest = versions(door, asked).pop().filter(|_| draw::chance(&mut self.rng, 500));
        let version = asked.version.or(newest).unwrap_or(VersionId::from_bytes(invented));
        door.sealed(asked, version, &SecretBytes::from_vec(key))
    }

    fn does(&self, lie: Lie) -> bool {
        self.lie == Some(lie)
    }
}

/// Returns the versions of the requested key, oldest first.
fn versions(door: &Door<'_>, asked: &Release) -> Vec<VersionId> {
    let key = door.world.tenant(door.node, asked.tenant).and_then(|tenant| tenant.keys.get(&asked.key));
    key.iter().flat_map(|key| &key.versions).map(|version| version.wrapped.version).collect()
}

/// Returns the lowest id after this one, so that a list advances as slowly as possible.
fn successor(id: Option<&[u8; 32]>) -> [u8; 32] {
    let mut next = id.copied().unwrap_or_default();
    for byte in next.iter_mut().rev() {
        *byte = byte.wrapping_add(1);
        if *byte != 0 {
            break;
        }
    }
    next
}
