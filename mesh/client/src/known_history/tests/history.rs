//! A tenant's true history, and a client that stores what it learns in a file.

use keymesh_wire::body::{
    Body, EpochRef, Person, Placement, Reshare, Restore, RootReplacement, RootSpec, TenantGenesis,
};
use keymesh_wire::ids::{MeshId, Nonce, StatementId};
use keymesh_wire::quorum::majority;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use tempfile::TempDir;

use super::*;
use crate::admins_file::AdminsFile;
use crate::fake::identity;

pub(super) fn person(number: u8) -> Person {
    Person { principal: identity(number).principal(), name: format!("p{number}") }
}

/// Returns the committee "2 of 3" with this number. Different ones share no node.
pub(super) fn committee(number: u8) -> CommitteeSpec {
    let members = (0..3).map(|place| NodeId::from_bytes([3 * number + place + 1; 32]));
    CommitteeSpec { members: members.collect(), threshold: 2, faults: 0 }
}

/// A tenant at level 6, with one decision in each block.
#[derive(Clone)]
pub(super) struct History {
    genesis: CheckedStatement,
    pub(super) rounds: Vec<Vec<CheckedStatement>>,
    pub(super) admins: Vec<u8>,
    pub(super) roots: Vec<RootEntry>,
    pub(super) additions: u32,
    pub(super) now: u64,
}

impl History {
    /// Begins a tenant with the admins 1, 2 and so on, and a root on committee 0.
    pub(super) fn new(admins: u8) -> Self {
        let (node, zone, provider) = (identity(99).principal(), "aws/a".into(), "aws".into());
        let genesis = Body::TenantGenesis(TenantGenesis {
            mesh: MeshId::from_bytes([3; 32]),
            name: "acme".into(),
            admins: (1..=admins).map(person).collect(),
            endorsements: 1,
            nodes: vec![Placement { node, sealing: [1; 32], zone, provider, lessee: true, own: false }],
            salt: Nonce::from_bytes([0; 16]),
        });
        let genesis = CheckedStatement::sign(&genesis, None, Vec::new(), WallTime(0), &identity(1)).expect("valid");
        Self { genesis, rounds: Vec::new(), admins: (1..=admins).collect(), roots: Vec::new(), additions: 0, now: 0 }
            .with_root(0)
    }

    pub(super) fn tenant(&self) -> TenantId {
        self.genesis.id().into()
    }

    pub(super) fn required(&self) -> usize {
        majority(self.admins.len())
    }

    /// Lets the first admins sign a decision as the command line does, as many as it needs.
    fn decide(&mut self, body: &Body) -> StatementId {
        self.now += 1;
        let (mut round, mut proposal) = (Vec::new(), None);
        for admin in &self.admins[..self.required()] {
            let mut sign = |body: &Body, count: Option<StatementId>| {
                let parents = [self.genesis.id()].into_iter().chain(count).collect();
                let signed = CheckedStatement::sign(
                    body,
                    Some(self.tenant().into()),
                    parents,
                    WallTime(self.now),
                    &identity(*admin),
                );
                round.push(signed.expect("valid"));
                round[round.len() - 1].id()
            };
            let count = matches!(body, Body::RemoveAdmin(_)).then(|| sign(&Body::CountAdditions(self.additions), None));
            let signature = sign(&proposal.map_or_else(|| body.clone(), Body::Endorse), count);
            proposal.get_or_insert(signature);
        }
        self.rounds.push(round);
        proposal.expect("an admin")
    }

    pub(super) fn with_admin(mut self, new: u8) -> Self {
        self.decide(&Body::AddAdmin(person(new)));
        self.admins.push(new);
        self.additions += 1;
        self
    }

    pub(super) fn without_admin(mut self, gone: u8) -> Self {
        self.decide(&Body::RemoveAdmin(person(gone).principal));
        self.admins.retain(|admin| *admin != gone);
        self
    }

    pub(super) fn with_root(mut self, on: u8) -> Self {
        let root = self.decide(&Body::ProposeRoot(RootSpec::from(vec![committee(on)]))).into();
        self.roots.push(RootEntry {
            root,
            live: true,
            committees: vec![CommitteeEntry { spec: committee(on), epoch: 0, public: vec![on] }],
            hardware: Vec::new(),
            replaced_by: None,
            retired: false,
            seats: Vec::new(),
            seat_threshold: None,
        });
        self
    }

    /// Returns the place of the first root in use.
    pub(super) fn present(&self) -> usize {
        self.roots.iter().position(|root| root.replaced_by.is_none()).expect("a root")
    }

    pub(super) fn committee(&self) -> &CommitteeEntry {
        &self.roots[self.present()].committees[0]
    }

    /// Replaces the present root by the one at this place.
    pub(super) fn replaced_by(mut self, place: usize) -> Self {
        let (old, by) = (self.present(), self.roots[place].root);
        self.decide(&Body::ReplaceRoot(RootReplacement { root: self.roots[old].root, by }));
        (self.roots[old].replaced_by, self.roots[place].replaced_by) = (Some(by), None);
        self
    }

    /// Lets the admins agree on a reshare, which the custodians do not carry out yet.
    pub(super) fn with_proposed_reshare(mut self, to: u8) -> Self {
        let sharing =
            EpochRef { root: self.roots[self.present()].root, committee: 0, epoch: self.committee().epoch + 1 };
        self.decide(&Body::ReshareRoot(Reshare { sharing, spec: committee(to), recovery: None }));
        self
    }

    pub(super) fn with_next_epoch(mut self, spec: CommitteeSpec) -> Self {
        let place = self.present();
        let present = &mut self.roots[place].committees[0];
        (present.spec, present.epoch) = (spec, present.epoch + 1);
        self
    }

    pub(super) fn reshared(self, to: u8) -> Self {
        self.with_proposed_reshare(to).with_next_epoch(committee(to))
    }

    pub(super) fn restored_at(mut self, time: u64) -> Self {
        self.now = time;
        self.decide(&Body::Restore(Restore { block: self.genesis.id(), nodes: committee(70).members, heads: None }));
        self
    }

    pub(super) fn proof(&self) -> Vec<Vec<u8>> {
        let rounds = self.rounds.iter().flat_map(|round| [&self.genesis].into_iter().chain(round));
        [&self.genesis].into_iter().chain(rounds).map(|statement| statement.bytes().to_vec()).collect()
    }
}

/// A client without any state but its file.
pub(super) struct Client {
    tenant: TenantId,
    pub(super) file: AdminsFile,
    _folder: TempDir,
}

impl Client {
    pub(super) fn new(history: &History) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        Self { tenant: history.tenant(), file: AdminsFile::new(folder.path().join("admins")), _folder: folder }
    }

    /// Returns a command line or gateway that has seen this history.
    pub(super) fn knowing(history: &History) -> Self {
        let client = Self::new(history);
        assert!(client.learn(history, history));
        client
    }

    pub(super) fn known(&self) -> Option<KnownHistory> {
        self.file.history(&self.tenant).expect("a readable file")
    }

    pub(super) fn has_admins_of(&self, history: &History) -> bool {
        let admins: BTreeSet<_> = history.admins.iter().map(|admin| person(*admin).principal).collect();
        self.known().is_some_and(|known| known.admins.admins.keys().eq(&admins))
    }

    pub(super) fn count(&self, history: &History) -> CountedProof {
        CountedProof::new(self.tenant, &history.proof(), self.known().as_ref()).expect("a proof")
    }

    /// Returns true if it would seal to the present root of a history, and pin it.
    pub(super) fn uses(&self, history: &History) -> bool {
        let proof = self.count(history);
        proof.endorsed.knows_root(&history.roots[history.present()]) && proof.setback(&history.roots).is_none()
    }

    /// Reads a history from its present custodians, the first of which returns the proof of `first`. Returns true if they
    /// confirm something.
    pub(super) fn learn(&self, history: &History, first: &History) -> bool {
        let admins = history.admins.iter().map(|admin| AdminEntry { person: person(*admin), suspended: false });
        let (admins, first, others) = (Vec::from_iter(admins), self.count(first), self.count(history));
        let views = [&first, &others, &others].map(|proof| View { proof, admins: &admins, roots: &history.roots });
        let confirmed = KnownHistory::confirmed(history.committee().spec.members.iter().copied().zip(views));
        confirmed.is_some_and(|new| self.file.follow(self.tenant, self.known().as_ref(), &new.history).is_ok())
    }

    /// Answers a drill as a recovery holder.
    pub(super) fn drill(&self, history: &History) -> Result<(), DrillError> {
        let known = self.known().map(|known| known.admins);
        let admins = admins_after_drill(self.tenant, &history.proof(), known.as_ref())?;
        self.file.advance(self.tenant, &admins).expect("written");
        Ok(())
    }
}
