//! A custodian quorum: custodians that could open every root of a tenant together, queried for parts of its state.
//!
//! A node that returns a false public key for a keyring could read what is sealed to it. The command therefore trusts
//! no single node: t custodians of every committee have to return the same data. If all of these are dishonest, they
//! can open the root anyway, so trusting them adds no risk.
//!
//! Guarantees: every member belongs to the mesh by its signed membership, and is a custodian by statements that more
//! than half of the tenant's admins signed ([`CountedProof`]), starting with those [known here](super::known_admins).
//! No member shows an earlier root or committee than this context knows. Members have `TIMEOUT` to agree on a result.
//!
//! Not here: what to do without a quorum, because nodes are down or run an earlier version ([`super::partial_tenant`]).

mod unanimity;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keymesh_client::client::Session;
use keymesh_client::custodian_answers::{RootQuorums, undisputed};
use keymesh_client::error::ClientError;
use keymesh_client::known_history::{ConfirmedHistory, CountedProof, KnownHistory, View};
use keymesh_client::mutant::{self, Mutant};
use keymesh_client::platform::Platform;
use keymesh_mesh::state::MeshState;
use keymesh_wire::entries::{
    Clients, CustodyProof, Entry, Page, Parents, RootEntry, Stage, StatementProgress, TenantOverview, Usage,
};
use keymesh_wire::ids::{DocumentId, MeshId, NodeId, RootId, StatementId, TenantId};
use keymesh_wire::limits::PARENTS;
use keymesh_wire::sign::Signer;
use serde::de::DeserializeOwned;

use super::connect;
use super::env::{Door, Env};
use super::known_admins::Memory;
use super::merged_page::{MergedPage, Pace, dissenters, most_common};
use super::vouching::nodes_to_vouch;
use crate::error::{AdminError, ErrorKind};
use crate::text::format::list_words;

/// Time after which a difference between nodes is no longer explained by a statement in flight.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before the first repetition of a query; it doubles each time.
const RETRY_DELAY: Duration = Duration::from_millis(20);

type PageOf<E> = Page<E, <E as Entry>::Id>;
/// The path of a page with its query, and the id after which it starts.
type PageQuery<'q, E> = (&'q str, Option<&'q <E as Entry>::Id>);

/// A custodian that answers.
#[derive(Debug)]
struct QuorumMember {
    door: Door,
    node: NodeId,
    session: Session,
    overview: TenantOverview,
}

impl QuorumMember {
    fn view<'v>(&'v self, proof: &'v CountedProof) -> (NodeId, View<'v>) {
        (self.node, View { proof, admins: &self.overview.admins, roots: &self.overview.roots })
    }

    /// Returns true if the node says that it has a statement.
    fn stores(&mut self, document: DocumentId, statement: &StatementId) -> bool {
        let progress = self.session.get_json(&format!("/v1/documents/{document}/statements/{statement}"));
        progress.is_ok_and(|progress: StatementProgress| progress.stage >= Stage::Stored)
    }
}

/// Custodians that answer, at least t of every committee.
#[derive(Debug)]
pub(crate) struct CustodianQuorum {
    platform: Arc<dyn Platform>,
    document: DocumentId,
    /// In the order of the doors in the context. Statements go to the first member, too.
    members: Vec<QuorumMember>,
    failed: Vec<ClientError>,
    /// Sessions with nodes of the tenant that are no custodians; see [`CustodianQuorum::include`].
    others: Vec<Session>,
    /// Time left to wait for agreement on pages of lists, for all pages together.
    patience: Duration,
    /// Number of list entries on which the members did not agree.
    disagreements: usize,
    pace: Pace,
}

/// The parameters for the search for a quorum.
struct QuorumBuilder<'e> {
    env: &'e Env,
    mesh: MeshId,
    members: &'e MeshState,
    tenant: TenantId,
    signer: &'e dyn Signer,
    memory: &'e Memory,
}

impl QuorumBuilder<'_> {
    fn open(&self, door: &Door) -> Result<Session, ClientError> {
        connect::open_session(self.env, door, self.mesh, self.signer, self.tenant)
    }

    fn path(&self) -> String {
        format!("/v1/documents/{}", DocumentId::from(self.tenant))
    }

    /// Returns the custodians that a node names, if the tenant's admins endorsed each committee and none is outdated.
    fn custodians(&self, door: &Door) -> Option<(Option<CountedProof>, BTreeSet<NodeId>)> {
        let mut session = self.open(door).ok()?;
        let overview: TenantOverview = session.get_json(&format!("{}/frame", self.path())).ok()?;
        if in_use(&overview).next().is_none() && !self.memory.known.as_ref().is_some_and(KnownHistory::has_root) {
            // A new tenant has no custodians, so there is no need to query other nodes.
            return Some((None, BTreeSet::new()));
        }
        let shown: CustodyProof = session.get_json(&format!("{}/custody", self.path())).ok()?;
        let proof = self.memory.count(self.tenant, &shown.statements)?;
        let members = in_use(&overview).flat_map(|root| &root.committees).flat_map(|committee| &committee.spec.members);
        let custodians = members.copied().filter(|node| self.members.nodes.contains_key(node)).collect();
        (is_endorsed(&overview, &proof) && proof.setback(&overview.roots).is_none())
            .then_some((Some(proof), custodians))
    }

    fn join(&self, door: &Door) -> Result<QuorumMember, ClientError> {
        let mut session = self.open(door)?;
        let overview = session.get_json(&format!("{}/frame", self.path()))?;
        Ok(QuorumMember { door: door.clone(), node: session.client().node(), session, overview })
    }
}

/// Returns the live roots, except those that another live one replaced.
fn in_use(overview: &TenantOverview) -> impl Iterator<Item = &RootEntry> {
    let is_live = move |id: RootId| overview.roots.iter().any(|root| root.root == id && root.live);
    overview.roots.iter().filter(move |root| root.live && !root.replaced_by.is_some_and(is_live))
}

/// Returns true if the admins endorsed every committee of the roots in use, and there is at least one such root.
fn is_endorsed(overview: &TenantOverview, proof: &CountedProof) -> bool {
    in_use(overview).next().is_some()
        && in_use(overview).all(|root| proof.endorsed.knows_root(root) || mutant::is(Mutant::CommitteeNotChecked))
}

/// Returns true if these nodes could open every root in use.
fn can_open_all(overview: &TenantOverview, nodes: &BTreeSet<NodeId>) -> bool {
    mutant::is(Mutant::OneCustodianEnough)
        || in_use(overview).all(|root| RootQuorums::of(root).is_some_and(|quorums| quorums.can_open(nodes)))
}

impl CustodianQuorum {
    /// Connects to the custodians that answer. Returns `None` if they are too few, run an earlier version, or cannot be
    /// verified from signed statements.
    pub fn connect(env: &Env, tenant: TenantId) -> Option<Self> {
        Self::connect_among(env, tenant, connect::all_doors(env, &env.mesh_document().ok()?.document))
    }

    /// Like [`CustodianQuorum::connect`], for the custodians behind these doors.
    pub(crate) fn connect_among(env: &Env, tenant: TenantId, doors: Vec<Door>) -> Option<Self> {
        Self::connect_with(env, tenant, doors, &Memory::read(env, &tenant).ok()?)
    }

    /// Like [`CustodianQuorum::connect_among`], with this memory instead of the context's.
    pub(crate) fn connect_with(env: &Env, tenant: TenantId, doors: Vec<Door>, memory: &Memory) -> Option<Self> {
        let (mesh, signer) = (env.mesh().ok()?, env.signer().ok()?);
        let held = env.mesh_document().ok()?;
        let builder = QuorumBuilder { env, mesh, members: held.mesh(), tenant, signer: &*signer, memory };
        let (Some(mut proof), custodians) = doors.iter().find_map(|door| builder.custodians(door))? else {
            return None;
        };
        let asked: Vec<Door> =
            doors.into_iter().filter(|door| door.node.is_none_or(|node| custodians.contains(&node))).collect();
        let (mut members, mut failed): (Vec<QuorumMember>, Vec<ClientError>) = (Vec::new(), Vec::new());
        for (_, answer) in connect::query_all(env, &asked, |door| builder.join(door)) {
            match answer {
                Ok(member) if members.iter().any(|known| known.node == member.node) => {}
                Ok(member) => members.push(member),
                Err(error) => failed.push(error),
            }
        }
        members.retain(|member| custodians.contains(&member.node));
        if mutant::is(Mutant::OneCustodianEnough) {
            members.truncate(1);
        }
        let mut quorum = Self {
            platform: env.platform.clone(),
            document: tenant.into(),
            members,
            failed,
            others: Vec::new(),
            patience: TIMEOUT,
            disagreements: 0,
            pace: Pace::new(TIMEOUT),
        };
        quorum.wait_for_agreement();
        if let Some(learned) = quorum.learn(memory, &proof) {
            proof.update(&learned);
        }
        // Custodians that are behind do not count. Those with an unknown committee are ahead, or dishonest.
        quorum
            .members
            .retain(|member| !is_endorsed(&member.overview, &proof) || proof.setback(&member.overview.roots).is_none());
        let is_sound = |member: &QuorumMember| {
            is_endorsed(&member.overview, &proof) && member.overview.tenant == tenant && member.overview.mesh == mesh
        };
        let all = (0..quorum.members.len()).collect();
        (quorum.members.iter().all(is_sound) && quorum.is_enough(&all)).then_some(quorum)
    }

    /// Remembers and returns the history that the members confirm, unless they show nothing new.
    fn learn(&mut self, memory: &Memory, first: &CountedProof) -> Option<KnownHistory> {
        let views = self.members.iter().map(|member| member.view(first));
        if !memory.can_learn() || memory.known.as_ref().is_some_and(|known| known.is_shown_by(views)) {
            return None;
        }
        let history = self.confirmed_history(memory)?.history;
        memory.remember(self.document.into(), &history);
        Some(history)
    }

    /// Asks all members for their proofs, and returns the history on which enough of them agree.
    pub(crate) fn confirmed_history(&mut self, memory: &Memory) -> Option<ConfirmedHistory> {
        let (tenant, path) = (self.document.into(), format!("/v1/documents/{}/custody", self.document));
        let proofs: Vec<Option<CountedProof>> = self.platform.map_all(&mut self.members, |member| {
            memory.count(tenant, &member.session.get_json::<CustodyProof>(&path).ok()?.statements)
        });
        let views = self.members.iter().zip(&proofs).filter_map(|(member, proof)| Some(member.view(proof.as_ref()?)));
        KnownHistory::confirmed(views)
    }

    /// Returns true if the members at these places could open every live root, according to each of them.
    fn is_enough(&self, places: &BTreeSet<usize>) -> bool {
        let members = || places.iter().map(|place| &self.members[*place]);
        let nodes = members().map(|member| member.node).collect();
        !places.is_empty() && members().all(|member| can_open_all(&member.overview, &nodes))
    }

    /// Returns true if all members return the same overview.
    pub(crate) fn agrees(&self) -> bool {
        self.members.iter().all(|member| member.overview == self.members[0].overview)
    }

    /// Repeats the query for overviews until all are the same, for at most a quarter of [`TIMEOUT`].
    fn wait_for_agreement(&mut self) {
        let (until, mut pause) = (self.platform.instant() + TIMEOUT / 4, RETRY_DELAY);
        while self.members.len() > 1 && !self.agrees() && self.platform.instant() < until {
            self.platform.sleep(pause);
            pause *= 2;
            if self.refresh().is_err() {
                return;
            }
        }
    }

    /// Queries every member for its overview again.
    pub fn refresh(&mut self) -> Result<(), AdminError> {
        let overviews: Vec<TenantOverview> = self.ask("/frame")?;
        for (member, overview) in self.members.iter_mut().zip(overviews) {
            member.overview = overview;
        }
        Ok(())
    }

    /// Returns the kinds of the proposals that any member shows now, and that the overview lacks.
    pub(crate) fn kinds_of_new_proposals(&mut self) -> Result<BTreeSet<String>, AdminError> {
        let now: Vec<TenantOverview> = self.ask("/frame")?;
        let known: BTreeSet<_> = self.overview().pending.iter().map(|proposal| proposal.statement).collect();
        let pending = now.into_iter().flat_map(|overview| overview.pending);
        Ok(pending.filter(|proposal| !known.contains(&proposal.statement)).map(|proposal| proposal.kind).collect())
    }

    /// Returns the overview that most members return.
    pub fn overview(&self) -> &TenantOverview {
        most_common(&Vec::from_iter(self.overviews())).expect("a quorum has members")
    }

    /// Returns the overview of each member.
    pub(crate) fn overviews(&self) -> impl Iterator<Item = &TenantOverview> {
        self.members.iter().map(|member| &member.overview)
    }

    /// Returns the members' doors.
    pub fn doors(&self) -> impl Iterator<Item = &Door> {
        self.members.iter().map(|member| &member.door)
    }

    /// Returns the errors of custodians that are not members.
    pub fn failed(&self) -> &[ClientError] {
        &self.failed
    }

    /// Queries all members for a path below the document.
    ///
    /// # Errors
    /// [`ErrorKind::StoppedAnswering`] if a member does not answer.
    fn ask<T: DeserializeOwned + Send>(&mut self, path: &str) -> Result<Vec<T>, AdminError> {
        let path = format!("/v1/documents/{}{path}", self.document);
        let answers: Vec<Result<T, ClientError>> =
            self.platform.map_all(&mut self.members, |member| member.session.get_json(&path));
        let (shown, failed): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
        if failed.is_empty() && shown.len() == self.members.len() {
            return Ok(shown.into_iter().filter_map(Result::ok).collect());
        }
        Err(AdminError::stopped_answering(failed.into_iter().filter_map(Result::err).collect()))
    }

    /// Returns one page on which enough members agree. `what` describes an entry by its id, for the error.
    ///
    /// # Errors
    /// [`ErrorKind::Disagree`].
    pub fn page<E>(
        &mut self,
        (path, after): PageQuery<'_, E>,
        what: impl Fn(&E::Id) -> String,
    ) -> Result<PageOf<E>, AdminError>
    where
        E: Entry + DeserializeOwned + Send,
        E::Id: DeserializeOwned + Send,
    {
        let (agreed, pages) = self.query_until_settled((path, after), TIMEOUT)?;
        let Some(open) = agreed.open().first() else { return Ok(agreed.into_page()) };
        let shown: Vec<Option<&E>> =
            pages.iter().map(|page| page.entries.iter().find(|entry| entry.id() == open)).collect();
        Err(self.disagreement(what(open), &dissenters(&shown)))
    }

    /// Returns one page of a list to display. Where members do not agree, it contains the majority's entry and counts
    /// the difference: during heavy writes, some nodes are seconds behind. Before acting on an entry, read it with
    /// [`CustodianQuorum::page`].
    pub fn list<E>(&mut self, (path, after): PageQuery<'_, E>) -> Result<PageOf<E>, AdminError>
    where
        E: Entry + DeserializeOwned + Send,
        E::Id: DeserializeOwned + Send,
    {
        let started = self.platform.instant();
        let (mut agreed, pages) = self.query_until_settled((path, after), self.patience)?;
        if !agreed.open().is_empty() {
            self.patience = self.patience.saturating_sub(self.platform.since(started));
            self.disagreements += agreed.open().len();
            agreed.resolve_by_majority(&pages);
        }
        Ok(agreed.into_page())
    }

    /// Returns the number of list entries on which the members did not agree.
    pub(crate) fn disagreements(&self) -> usize {
        self.disagreements
    }

    /// Repeats the query for a page until the members agree on it or `patience` is over. Also returns the last
    /// responses.
    fn query_until_settled<E>(
        &mut self,
        (path, after): PageQuery<'_, E>,
        patience: Duration,
    ) -> Result<(MergedPage<E>, Vec<PageOf<E>>), AdminError>
    where
        E: Entry + DeserializeOwned + Send,
        E::Id: DeserializeOwned + Send,
    {
        let (until, mut pause) = (self.platform.instant() + patience, RETRY_DELAY);
        let started = self.platform.instant();
        let mut pages: Vec<PageOf<E>> = self.ask(path)?;
        if let Some(place) = self.pace.stalling(&pages, after, self.platform.since(started))
            && !mutant::is(Mutant::EntryPagesNotLimited)
        {
            let (address, what) = (self.members[place].door.address, "its list does not end".to_owned());
            return Err(AdminError::stopped_answering(vec![ClientError::Useless { address, what, passing: false }]));
        }
        let mut agreed = MergedPage::of(&pages, |places| self.is_enough(places));
        while !agreed.open().is_empty() && self.platform.instant() < until {
            self.platform.sleep(pause);
            pause *= 2;
            pages = self.ask(path)?;
            agreed.settle(MergedPage::of(&pages, |places| self.is_enough(places)));
        }
        Ok((agreed, pages))
    }

    /// Derives a decision from the overview of each member. Returns it once enough members lead to the same decision
    /// and none to another. Members that lead to none do not know the subject yet, or no longer.
    ///
    /// # Errors
    /// [`ErrorKind::Disagree`].
    pub fn decide<T: PartialEq>(
        &mut self,
        what: &str,
        decide: impl Fn(&TenantOverview) -> Option<T>,
    ) -> Result<T, AdminError> {
        let (until, mut pause) = (self.platform.instant() + TIMEOUT, RETRY_DELAY);
        loop {
            let known = self.overviews().enumerate().filter_map(|(place, overview)| Some((place, decide(overview)?)));
            if let Some(decision) = undisputed(known.collect(), |places| self.is_enough(places)) {
                return Ok(decision);
            }
            if self.platform.instant() >= until {
                let decided: Vec<Option<T>> = self.overviews().map(&decide).collect();
                return Err(self.disagreement(what.to_owned(), &dissenters(&decided)));
            }
            self.platform.sleep(pause);
            pause *= 2;
            self.refresh()?;
        }
    }

    fn disagreement(&self, what: String, differing: &[usize]) -> AdminError {
        let name = |(_, member): (usize, &QuorumMember)| member.door.name.clone();
        let (who, others): (Vec<_>, Vec<_>) =
            self.members.iter().enumerate().partition(|(place, _)| differing.contains(place));
        let (who, others) = (who.into_iter().map(name), others.into_iter().map(name));
        let who = match who.collect::<Vec<String>>().as_slice() {
            [] => "some nodes disagree".to_owned(),
            [one] => format!("{one} disagrees"),
            several => format!("{} disagree", list_words(several)),
        };
        let others = list_words(&others.collect::<Vec<_>>());
        let what = format!("{who} with {others} about {what}, even after {} s", TIMEOUT.as_secs());
        AdminError::new(ErrorKind::Disagree, what)
            .hint("a node that shows a false public key could read what is sealed to it, so nothing was sealed")
            .hint("compare the nodes with `keymesh digest`")
            .hint("to continue with nodes that you trust, name them with --node IP:PORT")
    }

    /// Returns the number of keys in the keyrings according to each member. While keys are being created, these always
    /// differ.
    pub(crate) fn usages(&mut self) -> Result<Vec<Usage>, AdminError> {
        self.ask("/usage")
    }

    /// Returns the clients of gateways, once enough members return the same ones.
    ///
    /// # Errors
    /// [`ErrorKind::Disagree`].
    pub fn clients(&mut self) -> Result<Clients, AdminError> {
        let (until, mut pause) = (self.platform.instant() + TIMEOUT, RETRY_DELAY);
        loop {
            let answers: Vec<Clients> = self.ask("/clients")?;
            let differing = dissenters(&answers);
            let agreeing: BTreeSet<usize> = (0..answers.len()).filter(|place| !differing.contains(place)).collect();
            let majority = answers.into_iter().enumerate().find(|(place, _)| agreeing.contains(place));
            if let Some((_, clients)) = majority
                && self.is_enough(&agreeing)
            {
                return Ok(clients);
            }
            if self.platform.instant() >= until {
                return Err(self.disagreement("the clients of gateways".to_owned(), &differing));
            }
            self.platform.sleep(pause);
            pause *= 2;
        }
    }

    /// Returns the parents for the user's next statement: those of the first member for which f + 1 members vouch. Otherwise, one
    /// node could block every change, because nodes refuse a statement whose parents they lack.
    pub fn parents(&mut self) -> Result<Vec<StatementId>, AdminError> {
        let document = self.document;
        let path = format!("/v1/documents/{document}/parents");
        let ask = |member: &mut QuorumMember| member.session.get_json(&path).map(|Parents { parents }| parents);
        let answers: Vec<Result<Vec<StatementId>, ClientError>> = self.platform.map_all(&mut self.members, ask);
        let needed = if mutant::is(Mutant::ParentsNotConfirmed) { 1 } else { nodes_to_vouch(self.members.len()) };
        let named: Vec<_> = answers.iter().flatten().filter(|parents| (1..=PARENTS).contains(&parents.len())).collect();
        let mut is_confirmed = |parents: &&&Vec<StatementId>| {
            let vouching = self.members.iter_mut().zip(&answers).filter_map(|(member, own)| {
                let own = own.as_ref().ok()?;
                parents.iter().all(|parent| own.contains(parent) || member.stores(document, parent)).then_some(())
            });
            vouching.take(needed).count() == needed
        };
        // In a busy tenant, all members can be ahead of each other, until gossip brings them the parents of the honest ones.
        let (until, mut pause) = (self.platform.instant() + TIMEOUT, RETRY_DELAY);
        let mut confirmed = named.iter().find(&mut is_confirmed);
        while confirmed.is_none() && named.len() >= needed && self.platform.instant() < until {
            self.platform.sleep(pause);
            pause *= 2;
            confirmed = named.iter().find(&mut is_confirmed);
        }
        // Members that cannot reach each other confirm nothing. The change is then reported as unconfirmed.
        match confirmed.or(named.first()) {
            Some(parents) => Ok(parents.to_vec()),
            None => Err(AdminError::stopped_answering(answers.into_iter().filter_map(Result::err).collect())),
        }
    }
}
