//! Changes: the proposals that one command made, which others see and approve together.
//!
//! A change with steps is a single proposal. The others have the same author and time. An author can join any proposals in this way, so a change always shows each of them.
//! The definition of a fleet also joins its author's proposals for the issuer and the certificates that it needs.

use std::collections::BTreeSet;

use keymesh_advisor::fleets::root_kind;
use keymesh_wire::body::{Body, EvidenceKind, FleetCloud, Issuer, Target};

use super::{Inbox, Proposal};
use crate::error::{AdminError, ErrorKind};
use crate::report::pending::PendingProposal;
use crate::text::format::{count, list_words, printable};

/// The number of names that a user types to confirm a change with steps.
const TYPED_NAMES: usize = 5;

/// Proposals that belong together; at least one.
#[derive(Debug)]
pub struct Change<'i>(Vec<&'i Proposal>);

/// The part that a proposal has in setting up a fleet.
#[derive(Debug)]
pub(super) enum Topic {
    Fleet(FleetCloud),
    Issuer(String),
    Certificate(EvidenceKind),
    Other,
}

impl Topic {
    pub(super) fn of(body: Option<&Body>) -> Self {
        match body {
            Some(Body::SetFleet(new)) => Self::Fleet(new.cloud.clone()),
            Some(Body::TrustEvidence(root)) => Issuer::from_trusted(root.kind, &root.certificate)
                .map_or(Self::Certificate(root.kind), |issuer| Self::Issuer(issuer.name)),
            _ => Self::Other,
        }
    }

    fn is_fleet(&self) -> bool {
        matches!(self, Self::Fleet(_))
    }

    fn needs(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Fleet(cloud), Self::Issuer(name)) => cloud.rule().is_some_and(|rule| rule.issuer == *name),
            (Self::Fleet(cloud), Self::Certificate(kind)) => root_kind(cloud) == Some(*kind),
            _ => false,
        }
    }
}

/// Gives each proposal the id of its change.
pub(super) fn connect(proposals: &mut [Proposal]) {
    for place in 0..proposals.len() {
        let PendingProposal { author, time, .. } = proposals[place].pending;
        let is_sibling = |other: &&Proposal| (other.pending.author, other.pending.time) == (author, time);
        if let Some(first) = proposals[..place].iter().find(is_sibling).filter(|_| time.is_some()) {
            proposals[place].change = first.change;
        }
    }
    for place in 0..proposals.len() {
        let Proposal { pending, topic, change, .. } = &proposals[place];
        let own = proposals
            .iter()
            .filter(|other| (other.pending.author, other.pending.document) == (pending.author, pending.document));
        let (needed, change): (Vec<_>, _) =
            (own.filter(|other| topic.needs(&other.topic)).map(|other| other.change).collect(), *change);
        proposals.iter_mut().filter(|other| needed.contains(&other.change)).for_each(|other| other.change = change);
    }
}

/// Returns true if a person gets or loses rights by a proposal.
pub(super) fn is_about_person(body: &Body) -> bool {
    matches!(
        body,
        Body::AddAdmin(_)
            | Body::RemoveAdmin(_)
            | Body::LiftSuspension(_)
            | Body::Grant(_)
            | Body::Delegate(_)
            | Body::AssignRoles(_)
    )
}

/// Returns the words that a user types to confirm a change with these steps: the names of its first fleets and of the first persons
/// who get roles, or else that of its first place.
pub(super) fn name_of_steps(steps: &[&Body], name: impl Fn(&Body) -> Option<String>) -> Option<String> {
    let is_about_fleet = |step: &Body| matches!(step.step_target(), Some(Target::Fleet(_)));
    let important = steps.iter().filter(|step| is_about_person(step) || is_about_fleet(step));
    let names: BTreeSet<String> = important.filter_map(|step| name(step)).collect();
    match names.is_empty() {
        true => steps.iter().find_map(|step| name(step)).or_else(|| steps.first().map(|_| "change".to_owned())),
        false => Some(names.into_iter().take(TYPED_NAMES).collect::<Vec<_>>().join(" ")),
    }
}

impl<'i> Change<'i> {
    pub(super) fn all(proposals: &'i [Proposal]) -> Vec<Self> {
        let firsts = proposals.iter().filter(|one| one.change == one.pending.statement);
        let change = |first: &Proposal| {
            let mut all: Vec<&Proposal> = proposals.iter().filter(|one| one.change == first.change).collect();
            // A fleet comes last, so that its details are next to the question.
            all.sort_by_key(|one| one.topic.is_fleet());
            Self(all)
        };
        firsts.map(change).collect()
    }

    pub fn proposals(&self) -> &[&'i Proposal] {
        &self.0
    }

    /// Returns true if it lacks details. Before a user decides, find it [again](Change::within) in [`Inbox::read`].
    pub fn is_outline(&self) -> bool {
        self.0.iter().any(|one| one.is_outline)
    }

    /// Returns the same change in a later inbox.
    ///
    /// # Errors
    /// [`ErrorKind::NotPending`] if it is not there.
    pub fn within<'l>(&self, later: &'l Inbox) -> Result<Change<'l>, AdminError> {
        let id = self.0[0].pending.statement;
        let is_same = |other: &Change<'_>| other.0.iter().any(|one| one.pending.statement == id);
        later.changes().into_iter().find(is_same).ok_or_else(|| {
            let gone = AdminError::new(ErrorKind::NotPending, format!("{id} is no longer in what waits for you"));
            later.unread.iter().fold(gone.hint("see `keymesh inbox`"), AdminError::hint)
        })
    }

    /// Returns the words that a user types to confirm it: the names of all fleets and persons whose rights change, or else that of
    /// its first proposal.
    pub fn name(&self) -> String {
        let mut names: Vec<&str> =
            self.0.iter().filter(|one| one.is_about_person || one.topic.is_fleet()).map(|one| &*one.name).collect();
        names.sort_unstable();
        names.dedup();
        if names.is_empty() { self.0[0].name.clone() } else { names.join(" ") }
    }

    /// Describes it in a sentence, above the complete ids and differences of its [assessed](Inbox::assess) proposals.
    pub fn describe(&self, assessed: &[PendingProposal]) -> String {
        let details = assessed.iter().map(PendingProposal::describe);
        [self.sentence()].into_iter().chain(details).chain(self.disks().cloned()).collect::<Vec<_>>().join("\n\n")
    }

    /// Describes it for the list of the inbox.
    pub(super) fn listed(&self) -> String {
        let line = |one: &&Proposal| {
            format!("\n       {}: {}", one.pending.statement, one.pending.support(|names| printable(&names.join(", "))))
        };
        let disks = self.disks().map(|request| format!("\n       {request}"));
        self.sentence() + &self.0.iter().map(line).chain(disks).collect::<String>()
    }

    fn disks(&self) -> impl Iterator<Item = &String> {
        self.0.iter().flat_map(|one| &one.disks)
    }

    fn sentence(&self) -> String {
        let in_place = |proposals: &[&Proposal]| {
            // The many certificates of a cloud would hide who can enrol.
            let is_of_cloud = |one: &&Proposal| {
                matches!(one.topic, Topic::Certificate(_))
                    && proposals.iter().any(|fleet| fleet.topic.needs(&one.topic))
            };
            let (certificates, others): (Vec<&Proposal>, Vec<&Proposal>) =
                proposals.iter().copied().partition(is_of_cloud);
            let trust = (!certificates.is_empty())
                .then(|| format!("trust {} to identify machines", count(certificates.len(), "certificate")));
            let repeated = |equal: &[&Proposal]| match equal.len() {
                1 => equal[0].pending.words.clone(),
                times => format!("{} ({times} proposals)", equal[0].pending.words),
            };
            let clauses = others.chunk_by(|one, next| one.pending.words == next.pending.words).map(repeated);
            let words: Vec<String> = trust.into_iter().chain(clauses).collect();
            format!("in {}, to {}", proposals[0].pending.place, list_clauses(&words))
        };
        let places = self.0.chunk_by(|one, next| one.pending.document == next.pending.document).map(in_place);
        printable(&format!("{} wants, {}", self.0[0].pending.author_name, places.collect::<Vec<_>>().join("; and ")))
    }
}

/// Joins clauses, with semicolons if they contain commas.
fn list_clauses(clauses: &[String]) -> String {
    match clauses {
        [first @ .., last] if !first.is_empty() && clauses.iter().any(|clause| clause.contains(',')) => {
            format!("{}; and {last}", first.join("; "))
        }
        _ => list_words(clauses),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::{EvidenceRoot, NewPolicy, NewRoles, Quota, Role, Scope, Step};
    use keymesh_wire::time::WallTime;

    use super::super::approve::{Choice, named};
    use super::*;
    use crate::fleet::test_fleet::{issuer, web};
    use crate::proposal::{outline, rival_tests};
    use crate::session::connect::{FetchedDocument, FetchedTenant};
    use crate::session::partial_tenant::PartialTenant;
    use crate::session::places::{Place, Places};
    use crate::session::subject::Spelling;
    use crate::testing::document::{TestDocument, key_of, person};
    use crate::text::names::Names;
    use keymesh_advisor::policy::permits::Permit;
    use keymesh_advisor::proposal::GatheredDetails;
    use keymesh_advisor::proposal::list::abandonment;

    fn inbox_of_bob(tenant: TestDocument, mesh: &TestDocument) -> Inbox {
        let names = Names::of_admins(&tenant.state().admins);
        let place = Place { held: FetchedDocument::unread(tenant.document), doors: Vec::new(), names };
        let (at, bob) = ((mesh.document.mesh().expect("a mesh"), WallTime(0)), key_of("bob").principal());
        let mut inbox = Inbox::of_place(&place, at, &bob, GatheredDetails::for_list);
        connect(&mut inbox.proposals);
        let held = FetchedDocument::unread(mesh.document.clone());
        let read = vec![Place { held, doors: Vec::new(), names: Names::default() }, place];
        inbox.places = Some(Places {
            read,
            unread: Default::default(),
            hidden: Default::default(),
            retired: Vec::new(),
            no_key: None,
        });
        inbox
    }

    #[test]
    fn only_the_chosen_change_gets_its_effects() {
        let (mesh, mut tenant) = (TestDocument::mesh(), TestDocument::tenant(2));
        tenant.make_block();
        let text = "forbid (principal, action, resource);".to_owned();
        tenant.sign("ann", &Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text }));
        let inbox = inbox_of_bob(tenant, &mesh);
        let change = inbox.changes().remove(0);
        assert!(!change.proposals()[0].pending.details.contains_key("effects"));
        assert!(change.describe(&inbox.assess(&change, WallTime(0))).contains("effects:"));
    }

    #[test]
    fn an_outline_has_the_sentence_that_the_whole_document_gives() {
        let (mesh, mut tenant) = (TestDocument::mesh(), rival_tests::tenant());
        let keyring = tenant.keyring();
        let key = tenant.key("ann", keyring, "db-1");
        rival_tests::decide(&mut tenant, &rival_tests::policy("permit"));
        let text = Permit { key, instance: "join:db-1".into(), launcher: "ann".into() }.text();
        let bypass = Body::SetPolicy(NewPolicy { scope: Scope::Keyring(keyring), text });
        let quota = Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(9) });
        let abandoned = rival_tests::change(&mut tenant, vec![bypass, quota]);
        let block = tenant.document.blocks().last().expect("a block").proposal;
        let parents = [tenant.heads(), vec![block]].concat();
        tenant.sign_after("ann", &parents, &Body::Step(Step::new(block, abandonment(&abandoned))));
        tenant.sign("ann", &rival_tests::policy("forbid"));

        let names = Names::of_admins(&tenant.state().admins);
        let held = FetchedDocument::unread(tenant.document.clone());
        let mut part = PartialTenant::of_document(FetchedTenant { held, doors: Vec::new() });
        let waiting = part.undecided().expect("the proposals").proposals;
        let outlines = waiting.iter().map(|one| outline(part.tenant(), one, &names).expect("an outline").words);
        let whole = Vec::from_iter(inbox_of_bob(tenant, &mesh).proposals.into_iter().map(|one| one.pending.words));
        assert_eq!(Vec::from_iter(outlines), whole);
        assert!(whole.iter().any(|words| words.contains("WITHOUT") && words.contains("LATER FILE")), "{whole:?}");
    }

    #[test]
    fn the_proposals_of_one_command_are_one_change() {
        let (mut tenant, mesh) = (TestDocument::tenant(2), TestDocument::mesh());
        tenant.make_block();
        let keyring = tenant.keyring();
        let key = tenant.key("ann", keyring, "db-1");
        let permit = Permit { key, instance: "join:db-1".into(), launcher: "ann".into() };
        let launcher = |name: &str| {
            let (principal, name, roles) = (key_of(name).principal(), name.to_owned(), vec![Role::Launcher]);
            Body::AssignRoles(NewRoles { principal, name, scope: Scope::Tenant, roles, until: None })
        };
        tenant.sign_at("ann", 5, &launcher("ann"));
        tenant.sign_at("ann", 5, &Body::SetPolicy(NewPolicy { scope: Scope::Keyring(keyring), text: permit.text() }));
        tenant.sign_at("cem", 5, &Body::SetEndorsements(3));
        tenant.sign_at("ann", 6, &launcher("eve"));
        tenant.sign_at("ann", 6, &Body::AddAdmin(person("dan")));
        let agreed = tenant.sign("ann", &Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(9) }));
        tenant.sign("cem", &Body::Endorse(agreed));
        let inbox = inbox_of_bob(tenant, &mesh);
        let mut changes = inbox.changes();
        changes.sort_by_key(Change::name);
        let names: Vec<_> = changes.iter().map(|change| (change.name(), change.proposals().len())).collect();
        assert_eq!(names, [("ann".into(), 2), ("dan eve".into(), 2), ("set-endorsements".into(), 1)]);
        assert_eq!(inbox.agreed.iter().map(|one| one.pending.kind).collect::<Vec<_>>(), ["set-quota"]);
        let Ok(Choice::Change(named)) = named(&inbox, "db-1", Spelling::Whole) else { panic!("no change about db-1") };
        assert_eq!(named.name(), "ann");
        assert_snapshot!("changes-in-words", changes[0].sentence(), changes[1].sentence(), changes[2].sentence());
    }

    #[test]
    fn a_fleet_is_one_change_with_the_trust_that_it_needs() {
        let (mut tenant, mesh) = (TestDocument::tenant(2), TestDocument::mesh());
        tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
        tenant.make_block();
        let fleet = web(tenant.keyring());
        let root = |byte| {
            Body::TrustEvidence(EvidenceRoot { kind: EvidenceKind::AwsInstanceIdentity, certificate: vec![byte] })
        };
        let [needed, other] = ["sts", "github"].map(|name| Body::TrustEvidence(issuer(name).to_trusted()));
        for (time, body) in (2..).zip([root(1), root(2), needed, other, Body::SetFleet(fleet)]) {
            tenant.sign_at("ann", time, &body);
        }
        tenant.sign_at("cem", 7, &root(3));
        let inbox = inbox_of_bob(tenant, &mesh);
        let Ok(Choice::Change(change)) = named(&inbox, "web", Spelling::Whole) else { panic!("no change about web") };
        assert_eq!((change.name().as_str(), change.proposals().len(), inbox.changes().len()), ("web", 4, 3));
        assert_snapshot!("fleet-in-words", change.sentence(), change.proposals()[3].pending.lines.join("\n"));
    }
}
