//! The places that a role covers, and what its holder may do and read there.
//!
//! [`TenantState::covers`] is the only function that compares the scope of a role, policy or quota with a place.
//! `state/authority/roles.rs` applies the same rule to the rights that the author of a statement had at that point.
//!
//! Everything that can be read belongs to a place, and an auditor reads what belongs to the places that its role covers:
//!
//! - An audit record belongs to the keyring that it is about.
//! - A machine, its enrolments and its revocations belong to the place where its launcher had the role.
//! - Everything else belongs to the whole tenant, for example machines of a launcher for the whole tenant.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::{EvidenceKind, InstanceFacts, Role, Scope, Subject};
use keymesh_wire::ids::{KeyId, KeyringId, NamespaceId, PrincipalId};

use super::members::FormerMembers;
use super::{Claim, Client, Clients, Enrolment, Fleets, GrantedRole, TenantState};
use crate::state::authority::{Rule, includes};

impl TenantState {
    /// Returns true if a scope contains a place. The tenant contains everything. A namespace contains
    /// itself, the namespaces below it, and all their keyrings. A keyring contains only itself.
    pub fn covers(&self, scope: &Scope, place: &Scope) -> bool {
        match scope {
            Scope::Tenant => true,
            Scope::Namespace(namespace) => self.around(place).contains(namespace),
            Scope::Keyring(_) => scope == place,
        }
    }

    /// Returns true if one of these scopes contains a place.
    pub fn is_within(&self, place: &Scope, scopes: &BTreeSet<Scope>) -> bool {
        scopes.iter().any(|scope| self.covers(scope, place))
    }

    /// Returns the namespaces that contain a place, starting with the innermost one.
    fn around(&self, place: &Scope) -> Vec<NamespaceId> {
        let innermost = match place {
            Scope::Tenant => None,
            Scope::Namespace(namespace) => Some(*namespace),
            Scope::Keyring(keyring) => self.keyrings.get(keyring).map(|keyring| keyring.namespace),
        };
        innermost.map(|namespace| self.enclosing(namespace)).unwrap_or_default()
    }

    /// Returns true if `who` may act in a role in a place: a scope, or an optional namespace, without which the place is
    /// the whole tenant.
    pub fn may(&self, who: &PrincipalId, role: Role, place: impl Into<Scope>) -> bool {
        self.is_admin(who) || self.holds(who, role, place)
    }

    /// Like [`TenantState::may`], but ignores that admins may act in every role.
    pub fn holds(&self, who: &PrincipalId, role: Role, place: impl Into<Scope>) -> bool {
        let place = place.into();
        self.roles_that_count(who).any(|grant| includes(grant.role, role) && self.covers(&grant.scope, &place))
    }

    /// Returns the role with which a principal signs launch tickets, if it is a launcher.
    ///
    /// If it has this role in several scopes, the widest one counts. If no scope contains all others, the first one in
    /// the order of [`Scope`] counts that no other contains. Below level 3, the first one always counts, because
    /// custodians of all versions must choose the same one.
    pub fn launcher(&self, principal: &PrincipalId) -> Option<&GrantedRole> {
        let roles: Vec<&GrantedRole> = self.roles_of(principal).filter(|grant| grant.role == Role::Launcher).collect();
        let is_inside_another = |scope: Scope| {
            self.has(Rule::WIDEST_LAUNCHER_ROLE)
                && roles.iter().any(|other| other.scope != scope && self.covers(&other.scope, &scope))
        };
        roles.iter().copied().find(|role| !is_inside_another(role.scope))
    }

    /// Returns the scopes in which `who` may read audit records, machines, revocations and requests for approval. Admins
    /// and nodes may read them in the whole tenant, auditors and namespace-admins where they have the role.
    pub fn readable_scopes(&self, who: &PrincipalId) -> BTreeSet<Scope> {
        if self.is_admin(who) || self.nodes.contains_key(who) {
            return BTreeSet::from([Scope::Tenant]);
        }
        let reads = |grant: &&GrantedRole| matches!(grant.role, Role::Auditor | Role::NamespaceAdmin);
        self.roles_that_count(who).filter(reads).map(|grant| grant.scope).collect()
    }

    /// Returns true if `who` may read all audit records, ciphertexts and the whole document.
    pub fn may_read(&self, who: &PrincipalId) -> bool {
        self.readable_scopes(who).contains(&Scope::Tenant)
    }

    /// Returns true if `who` may read the whole document. Suspended admins may, but this alone does not allow them to
    /// read audit records or ciphertexts. They can propose and endorse the removal of admins, and a removal voids
    /// statements that it has not seen.
    pub fn may_read_document(&self, who: &PrincipalId) -> bool {
        self.may_read(who) || self.admins.contains_key(who)
    }

    /// Returns the place that an audit record belongs to; see the [module](self).
    pub fn place_of_record(&self, record: &AuditRecord) -> Scope {
        match (record.keyring, &record.key, &record.instance) {
            (Some(keyring), _, _) => Scope::Keyring(keyring),
            (None, Some(key), _) => self.place_of_key(key),
            (None, None, Some(instance)) => {
                self.enrolment(instance).map_or(Scope::Tenant, |enrolment| place_of_machine(&enrolment))
            }
            (None, None, None) => Scope::Tenant,
        }
    }

    /// Returns the keyring of a key, or the whole tenant if there is no such key.
    pub fn place_of_key(&self, key: &KeyId) -> Scope {
        self.key(key).map_or(Scope::Tenant, |key| Scope::Keyring(key.keyring))
    }

    /// Returns the part of the tenant that is visible to a principal with roles in some places but no permission to read
    /// the whole document: the content of these places, the names on the path to them, and the tenant's admins, nodes
    /// and custodians, which are needed to seal keys. Those who renew certificates also see the trusted ones. A gateway sees
    /// its clients and their keyrings, without roles, policies and limits there. The part contains no machines; see
    /// [`TenantState::with_machines_in`]. Returns `None` without such a role or client, and for revoked machines. Gateways
    /// must be enrolled, so that a revoked one stays excluded after admins have forgotten its instance.
    pub fn visible_to(&self, who: &PrincipalId) -> Option<Self> {
        if self.is_revoked(who) {
            return None;
        }
        let own = self.shown_scopes(who);
        let is_machine = self.enrolments_of(who).any(|(_, enrolment)| enrolment.is_held_by(who));
        let served = self.clients_of(who).filter(|_| is_machine).map(|client| Scope::Keyring(client.new.keyring));
        let served: BTreeSet<Scope> = served.collect();
        let renews = self.holds(who, Role::CertificateRenewer, Scope::Tenant);
        if own.is_empty() && served.is_empty() && !renews {
            return None;
        }
        let is_inside = |place: &Scope| self.is_within(place, &own);
        let path: BTreeSet<NamespaceId> = own.iter().chain(&served).flat_map(|scope| self.around(scope)).collect();
        let namespaces =
            self.namespaces.iter().filter(|(id, _)| path.contains(*id) || is_inside(&Scope::Namespace(**id)));
        let keyrings = self.keyrings.iter().filter(|(id, _)| {
            let place = Scope::Keyring(**id);
            is_inside(&place) || served.contains(&place)
        });
        let policies = self.policies.iter().filter(|(scope, _)| is_inside(scope));
        let mut seen = self.without_objects();
        // There are too many keys to copy. Code that lists them leaves out those whose keyring is missing.
        seen.keys = self.keys.clone();
        (seen.indexes, seen.retired) = (self.indexes.clone(), self.retired.only_keys());
        (seen.expiries, seen.erasures) = (self.expiries.clone(), self.erasures.clone());
        seen.namespaces = namespaces.map(|(id, namespace)| (*id, namespace.clone())).collect();
        seen.keyrings = keyrings.map(|(id, keyring)| (*id, keyring.clone())).collect();
        seen.policies = policies.map(|(scope, heads)| (*scope, heads.clone())).collect();
        seen.clients = self.clients_visible_to(who);
        seen.fleets = self.fleets_in(&own);
        seen.inheritance.retain(|fleet, _| seen.fleets.contains_key(fleet));
        seen.grants.retain(|grant| is_inside(&grant.scope) || grant.principal == *who);
        seen.revoked.retain(|right| is_inside(&right.scope) || own.iter().any(|own| self.covers(&right.scope, own)));
        seen.quotas.retain(|scope, _| is_inside(scope));
        seen.halts.retain(|scope, _| is_inside(scope) || own.iter().any(|own| self.covers(scope, own)));
        seen.max_ages.retain(|scope, _| is_inside(scope) || own.iter().any(|own| self.covers(scope, own)));
        (seen.pending, seen.quarantined) = (Vec::new(), Vec::new());
        seen.recovery_sets = BTreeMap::new();
        seen.replaced_agents.clear();
        seen.waivers.clear();
        if !renews {
            // Teams name issuers in the rules of their clients.
            seen.evidence_roots.retain(|_, (kind, _)| *kind == EvidenceKind::OidcToken);
        }
        Some(seen)
    }

    /// Returns the scopes in which a principal's roles show keyrings, policies, quotas and roles.
    pub fn shown_scopes(&self, who: &PrincipalId) -> BTreeSet<Scope> {
        self.roles_that_count(who).filter(|grant| shows_its_scope(grant.role)).map(|grant| grant.scope).collect()
    }

    /// Returns the clients of gateways that a principal may read: those in its [readable
    /// scopes](TenantState::readable_scopes), and those for which it is a gateway.
    pub(crate) fn clients_visible_to(&self, who: &PrincipalId) -> Clients {
        let scopes = self.readable_scopes(who);
        let of_keyring = |(keyring, clients): (&KeyringId, &BTreeMap<String, Client>)| {
            let mut seen = clients.clone();
            if !self.is_within(&Scope::Keyring(*keyring), &scopes) {
                seen.retain(|_, client| client.has_gateway(who));
            }
            (!seen.is_empty()).then_some((*keyring, seen))
        };
        self.clients.iter().filter_map(of_keyring).collect()
    }

    /// Returns true if an agent's key, or a machine that it is bound to, was revoked.
    pub(super) fn is_revoked(&self, agent: &PrincipalId) -> bool {
        let is_denied = |subject: &Subject| self.denials_of(subject).next().is_some();
        let mut machines = self.enrolments_of(agent).filter(|(_, enrolment)| enrolment.is_held_by(agent));
        is_denied(&Subject::Agent(*agent)) || machines.any(|(instance, _)| self.denial_of(agent, instance).is_some())
    }

    /// Returns the tenant with only those machines and revocations that belong to these scopes. This takes longer the
    /// more machines the tenant has.
    pub fn with_machines_in(&self, scopes: &BTreeSet<Scope>) -> Self {
        let mut seen = self.clone();
        (seen.fleets, seen.former_members) = (self.fleets_in(scopes), FormerMembers::default());
        let is_inside = |claim: &&Arc<Claim>| self.is_within(&launcher_scope(&claim.facts), scopes);
        // A machine may have had a key from another launcher before.
        let without_others = |enrolment: &Enrolment| {
            let claims = enrolment.claims.iter().filter(is_inside).cloned().collect();
            Arc::new(Enrolment { claims, ..enrolment.clone() })
        };
        let machines = self.enrolments.iter().filter(|(_, known)| self.is_within(&place_of_machine(known), scopes));
        seen.enrolments = machines.map(|(id, known)| (id.clone(), without_others(known))).collect();
        let is_claimed = |agent: &PrincipalId| {
            let mut claims = seen.enrolments_of(agent).flat_map(|(_, enrolment)| &enrolment.claims);
            claims.any(|claim| claim.agent == *agent)
        };
        let denials = self.denials.iter().filter(|(_, denial)| match &denial.subject {
            Subject::Instance(instance) => seen.enrolments.contains_key(instance),
            Subject::Agent(agent) => is_claimed(agent),
            Subject::Fleet(fleet) => seen.fleets.contains_key(fleet),
        });
        let denials: OrdMap<_, _> = denials.map(|(id, denial)| (*id, denial.clone())).collect();
        (seen.denials, seen.retired) = (denials, self.retired.only_keys());
        seen
    }

    fn fleets_in(&self, scopes: &BTreeSet<Scope>) -> Fleets {
        self.fleets.clone().into_iter().filter(|(_, fleet)| self.is_within(&fleet.definition.scope, scopes)).collect()
    }

    pub(super) fn roles_of(&self, who: &PrincipalId) -> impl Iterator<Item = &GrantedRole> {
        self.grants.iter().filter(move |grant| grant.principal == *who)
    }

    /// Returns the roles of a principal without those for single keyrings, if these do not count yet: they need level 3.
    pub(super) fn roles_that_count(&self, who: &PrincipalId) -> impl Iterator<Item = &GrantedRole> {
        let has_all = self.has(Rule::ROLES_IN_KEYRINGS);
        self.roles_of(who).filter(move |grant| has_all || !matches!(grant.scope, Scope::Keyring(_)))
    }
}

/// Returns the scope in which the launcher of a machine had its role when the machine enrolled. The machine gets no keys
/// outside of it.
pub fn launcher_scope(facts: &InstanceFacts) -> Scope {
    facts.further.as_ref().and_then(|further| further.launcher_scope).unwrap_or(Scope::Tenant)
}

/// Returns the place that a machine belongs to. This is the whole tenant as long as custodians have not bound it, and if
/// it is bound for the keys of several roots through launchers with different scopes.
fn place_of_machine(enrolment: &Enrolment) -> Scope {
    let mut scopes = enrolment.holders.values().map(|claim| launcher_scope(&claim.facts));
    let first = scopes.next().unwrap_or(Scope::Tenant);
    if scopes.all(|scope| scope == first) { first } else { Scope::Tenant }
}

/// Returns true if a role makes the content of its scope visible.
fn shows_its_scope(role: Role) -> bool {
    match role {
        Role::NamespaceAdmin
        | Role::Auditor
        | Role::KeyringMaker
        | Role::KeyMaker
        | Role::PolicyMaker
        | Role::Delegator
        | Role::Approver => true,
        Role::Launcher | Role::CertificateRenewer | Role::Proposer | Role::Other(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::audit::{AuditKind, Outcome};
    use keymesh_wire::body::{Body, EvidenceKind, EvidenceRoot, FurtherFacts, Revocation};
    use keymesh_wire::ids::RequestId;
    use keymesh_wire::suite::Level;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::policy::facts::further_of;
    use crate::state::tests::document_builder::*;

    /// A tenant with the namespaces `dev`, `dev/inner` and `prod`, and a keyring with a key in each.
    struct Fixture {
        builder: DocumentBuilder,
        namespaces: [NamespaceId; 3],
        keyrings: [KeyringId; 3],
        keys: [KeyId; 3],
    }

    impl Fixture {
        fn new() -> Self {
            let mut builder = DocumentBuilder::tenant(&["ann"], 1);
            builder.root(&["ann"], 3, 1);
            let dev = builder.namespace("ann", None, "dev");
            let namespaces =
                [dev, builder.namespace("ann", Some(dev), "inner"), builder.namespace("ann", None, "prod")];
            let keyrings = [0, 1, 2].map(|place| builder.keyring("ann", namespaces[place], &format!("ring{place}")));
            let keys = [0, 1, 2].map(|place| builder.key("ann", keyrings[place], &format!("key{place}")));
            Self { builder, namespaces, keyrings, keys }
        }

        fn grant(&mut self, name: &str, role: Role, scope: Scope) {
            self.builder.sign("ann", &grant(name, role, scope));
        }

        /// Lets all custodians bind an instance, whose launcher had its role in `scope`.
        fn enrol(&mut self, agent: &str, instance: &str, scope: Option<Scope>) {
            let Body::VoteEnrolment(mut vote) = vote(agent, instance) else { unreachable!("a vote") };
            vote.facts.further =
                scope.map(|scope| FurtherFacts { launcher_scope: Some(scope), ..further_of(&facts("any")) });
            for node in NODES {
                self.builder.sign(node, &Body::VoteEnrolment(vote.clone()));
            }
        }

        /// Returns the tenant below level 3, and at level 3.
        fn at_both_levels(&self) -> [TenantState; 2] {
            let state = self.builder.tenant_now();
            assert!(!state.is_at_level_3());
            [state.clone(), TenantState { level: Some(Level(3)), ..state }]
        }
    }

    fn record(kind: AuditKind) -> AuditRecord {
        AuditRecord::new(kind, Outcome::Refused, WallTime(1), who("n1"), RequestId::from_bytes([1; 16]))
    }

    #[test]
    fn a_scope_covers_itself_and_what_is_below_it() {
        let fixture = Fixture::new();
        let [dev, inner, prod] = fixture.namespaces.map(Scope::Namespace);
        let [of_dev, of_inner, of_prod] = fixture.keyrings.map(Scope::Keyring);
        let places = [Scope::Tenant, dev, inner, prod, of_dev, of_inner, of_prod];
        let state = fixture.builder.tenant_now();
        for (scope, covered) in [
            (Scope::Tenant, places.to_vec()),
            (dev, vec![dev, inner, of_dev, of_inner]),
            (inner, vec![inner, of_inner]),
            (prod, vec![prod, of_prod]),
            (of_dev, vec![of_dev]),
        ] {
            for place in places {
                assert_eq!(state.covers(&scope, &place), covered.contains(&place), "{scope:?} and {place:?}");
            }
        }
        let unknown = Scope::Keyring(KeyringId::from_bytes([9; 32]));
        assert!(state.covers(&Scope::Tenant, &unknown) && !state.covers(&dev, &unknown));
    }

    #[test]
    fn a_role_counts_in_its_scope_and_for_a_single_keyring_only_at_level_3() {
        let mut fixture = Fixture::new();
        let ([dev, inner, prod], [of_dev, of_inner, of_prod]) = (fixture.namespaces, fixture.keyrings);
        fixture.grant("eve", Role::NamespaceAdmin, Scope::Namespace(dev));
        fixture.grant("fay", Role::KeyMaker, Scope::Keyring(of_inner));
        let (eve, fay, key_maker) = (who("eve"), who("fay"), Role::KeyMaker);
        let [before, after] = fixture.at_both_levels();
        for state in [&before, &after] {
            assert!(state.may(&eve, key_maker, Some(inner)) && state.may(&eve, key_maker, Scope::Keyring(of_dev)));
            assert!(!state.may(&eve, key_maker, Some(prod)) && !state.may(&eve, key_maker, Scope::Keyring(of_prod)));
            assert!(!state.may(&eve, key_maker, Scope::Tenant) && !state.may(&eve, Role::Auditor, Some(dev)));
            assert!(!state.may(&fay, key_maker, Some(inner)) && !state.may(&fay, key_maker, Scope::Keyring(of_dev)));
            assert!(
                state.may(&who("ann"), key_maker, Scope::Tenant) && !state.holds(&who("ann"), key_maker, Some(dev))
            );
        }
        assert!(!before.may(&fay, key_maker, Scope::Keyring(of_inner)) && before.visible_to(&fay).is_none());
        assert!(after.may(&fay, key_maker, Scope::Keyring(of_inner)));
        let seen = after.visible_to(&fay).expect("her keyring");
        assert_eq!(seen.keyrings.keys().copied().collect::<Vec<_>>(), [of_inner]);
        assert_eq!(seen.namespaces.keys().copied().collect::<BTreeSet<_>>(), BTreeSet::from([dev, inner]), "its path");
    }

    #[test]
    fn an_auditor_of_a_namespace_reads_nothing_of_others() {
        let mut fixture = Fixture::new();
        let ([dev, _, prod], [of_dev, of_inner, of_prod]) = (fixture.namespaces, fixture.keyrings);
        for role in [Role::Auditor, Role::NamespaceAdmin] {
            fixture.grant(&format!("{role}-of-dev"), role, Scope::Namespace(dev));
            fixture.grant(&format!("{role}-of-all"), role, Scope::Tenant);
        }
        fixture.grant("key-maker", Role::KeyMaker, Scope::Namespace(dev));
        fixture.grant("prod", Role::KeyMaker, Scope::Namespace(prod));
        for state in fixture.at_both_levels() {
            for role in [Role::Auditor, Role::NamespaceAdmin] {
                let (partial, whole) = (who(&format!("{role}-of-dev")), who(&format!("{role}-of-all")));
                assert!(state.may_read(&whole) && state.may_read_document(&whole));
                assert!(!state.may_read(&partial) && !state.may_read_document(&partial));
                assert_eq!(state.readable_scopes(&partial), BTreeSet::from([Scope::Namespace(dev)]));
                let seen = state.visible_to(&partial).expect("a part");
                assert!(!seen.namespaces.contains_key(&prod) && !seen.keyrings.contains_key(&of_prod));
                assert!(seen.keyrings.contains_key(&of_dev) && seen.keyrings.contains_key(&of_inner));
                assert!(seen.grants.iter().all(|grant| grant.scope == Scope::Namespace(dev)));
                assert!(seen.enrolments.is_empty() && seen.denials.is_empty() && seen.evidence_roots.is_empty());
            }
            for reader in ["ann", "n1"] {
                assert!(state.may_read(&who(reader)), "{reader}");
            }
            for other in ["key-maker", "prod", "eve"] {
                assert!(state.readable_scopes(&who(other)).is_empty(), "{other}");
            }
        }
    }

    #[test]
    fn a_record_belongs_to_its_keyring_and_an_enrolment_to_the_scope_of_the_launcher() {
        let mut fixture = Fixture::new();
        let ([dev, _, _], [_, _, of_prod]) = (fixture.namespaces, fixture.keyrings);
        let in_dev = Scope::Namespace(dev);
        fixture.enrol("agent", "i-dev", Some(in_dev));
        fixture.enrol("other", "i-any", None);
        let state = fixture.builder.tenant_now();
        let release = |keyring, key| AuditRecord { keyring, key, ..record(AuditKind::Release) };
        let enrolment =
            |instance: &str| AuditRecord { instance: Some(instance.to_owned()), ..record(AuditKind::Enrolment) };
        for (record, place) in [
            (release(Some(of_prod), Some(fixture.keys[2])), Scope::Keyring(of_prod)),
            (release(None, Some(fixture.keys[2])), Scope::Keyring(of_prod)),
            (release(None, Some(KeyId::from_bytes([9; 32]))), Scope::Tenant),
            // The machine does not matter if the record is about a key.
            (
                AuditRecord { instance: Some("i-dev".into()), ..release(None, Some(fixture.keys[2])) },
                Scope::Keyring(of_prod),
            ),
            (enrolment("i-dev"), in_dev),
            (enrolment("i-any"), Scope::Tenant),
            (enrolment("i-new"), Scope::Tenant),
            (record(AuditKind::ShareRepair), Scope::Tenant),
        ] {
            assert_eq!(state.place_of_record(&record), place, "{record:?}");
        }
    }

    #[test]
    fn machines_and_revocations_are_visible_in_the_scope_of_the_launcher() {
        let mut fixture = Fixture::new();
        let [dev, _, prod] = fixture.namespaces.map(Scope::Namespace);
        for (agent, instance, scope) in [("a", "i-dev", Some(dev)), ("b", "i-prod", Some(prod)), ("c", "i-any", None)] {
            fixture.enrol(agent, instance, scope);
            fixture.builder.sign("ann", &revoke(instance));
            let revocation = Revocation { subject: Subject::Agent(who(agent)), reason: "stolen".into() };
            fixture.builder.sign("ann", &Body::Revoke(revocation));
        }
        // One dishonest custodian cannot make another team's machine visible.
        let Body::VoteEnrolment(mut false_vote) = vote("c", "i-any") else { unreachable!("a vote") };
        false_vote.facts.further = Some(FurtherFacts { launcher_scope: Some(dev), ..further_of(&facts("any")) });
        fixture.builder.sign("n1", &Body::VoteEnrolment(false_vote));
        let state = fixture.builder.tenant_now();
        let seen = |scopes: &[Scope]| {
            let seen = state.with_machines_in(&scopes.iter().copied().collect());
            (seen.enrolments.keys().cloned().collect::<Vec<_>>(), seen.denials.len())
        };
        assert_eq!(seen(&[dev]), (vec!["i-dev".to_owned()], 2));
        assert_eq!(seen(&[dev, prod]), (vec!["i-dev".to_owned(), "i-prod".to_owned()], 4));
        assert_eq!(seen(&[]), (Vec::new(), 0));
        assert_eq!(seen(&[Scope::Tenant]).0.len(), 3);
    }

    #[test]
    fn the_widest_role_of_a_launcher_counts() {
        let mut fixture = Fixture::new();
        let [dev, inner, prod] = fixture.namespaces.map(Scope::Namespace);
        let of_prod = Scope::Keyring(fixture.keyrings[2]);
        for (name, scope) in [
            ("one", inner),
            ("one", dev),
            ("two", of_prod),
            ("two", dev),
            ("two", prod),
            ("all", dev),
            ("all", Scope::Tenant),
        ] {
            fixture.grant(name, Role::Launcher, scope);
        }
        let [before, after] = fixture.at_both_levels();
        let scope = |state: &TenantState, name| state.launcher(&who(name)).map(|role| role.scope);
        assert_eq!(scope(&before, "one"), Some(dev.min(inner)), "the first, as older versions choose");
        assert_eq!(scope(&after, "one"), Some(dev));
        assert_eq!(scope(&after, "two"), Some(dev.min(prod)));
        assert_eq!((scope(&after, "all"), scope(&after, "eve")), (Some(Scope::Tenant), None));
    }
    #[test]
    fn a_certificate_renewer_sees_certificates_and_no_namespace() {
        let mut builder = DocumentBuilder::tenant(&["ann"], 1);
        let payments = builder.namespace("ann", None, "payments");
        let root = EvidenceRoot { kind: EvidenceKind::AwsInstanceIdentity, certificate: vec![1, 2, 3] };
        builder.sign("ann", &Body::TrustEvidence(root));
        builder.sign("ann", &grant("ci", Role::CertificateRenewer, Scope::Tenant));
        builder.sign("ann", &grant("dan", Role::KeyMaker, Scope::Namespace(payments)));
        builder.sign("ann", &grant("deploy", Role::Launcher, Scope::Tenant));
        let tenant = builder.tenant_now();
        let seen = |name| tenant.visible_to(&who(name));
        let ci = seen("ci").expect("a part");
        assert_eq!((ci.evidence_roots.len(), ci.namespaces.len(), ci.grants.len()), (1, 0, 1));
        let dan = seen("dan").expect("a part");
        assert_eq!((dan.evidence_roots.len(), dan.namespaces.len(), dan.grants.len()), (0, 1, 1));
        assert!(seen("deploy").is_none() && seen("eve").is_none());
        assert!(!tenant.may_read_document(&who("ci")));
    }
}
