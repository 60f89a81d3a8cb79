//! How to end a person's rights in one document: what the signer can sign, and what others have to do.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::proposal::fate::Fates;
use keymesh_advisor::proposal::list::{Proposal, given_roles};
use keymesh_mesh::state::tenant::Admin;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Role, RoleRevocation, Scope};
use keymesh_wire::ids::PrincipalId;

use crate::rules::lockout::{Admins, Role as Kind};
use crate::session::right::Right;
use crate::text::format::{count, list_words};
use crate::text::ids::short;
use crate::text::names::{Names, scope_path};

/// The statements that end a person's rights in one document.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Ending {
    /// The statements that the signer can sign, each with a description.
    pub steps: Vec<(Body, String)>,
    /// Rights that the signer may not end, with whom to ask.
    pub blocked: Vec<String>,
    /// What the user should know before.
    pub warnings: Vec<String>,
}

/// Returns the admins of a tenant or the operators of the mesh.
pub(crate) fn admins_of(document: &Document) -> BTreeMap<PrincipalId, Admin> {
    match (document.mesh(), document.tenant()) {
        (Some(mesh), _) => mesh.admins.clone(),
        (_, Some(tenant)) => tenant.admins.clone(),
        (None, None) => BTreeMap::new(),
    }
}

/// Returns true if a person could still sign something with effect, apart from removals of admins.
pub(crate) fn can_act(document: &Document, who: &PrincipalId) -> bool {
    let is_admin = admins_of(document).get(who).is_some_and(|admin| !admin.suspended);
    is_admin || document.tenant().is_some_and(|tenant| !roles_of(tenant, who).is_empty())
}

/// Returns the roles of a person, each once.
fn roles_of(tenant: &TenantState, who: &PrincipalId) -> BTreeSet<(Role, Scope)> {
    tenant.grants.iter().filter(|grant| grant.principal == *who).map(|grant| (grant.role, grant.scope)).collect()
}

/// Returns true if a person has a role, or a listed proposal has one for the person.
pub(crate) fn may_get_role(document: &Document, who: &PrincipalId) -> bool {
    document.tenant().is_some_and(|tenant| !roles_of(tenant, who).is_empty())
        || Proposal::all_decisions(document).any(|(_, decision)| gives_role(decision, who))
}

fn gives_role(decision: &Body, who: &PrincipalId) -> bool {
    given_roles(decision).any(|(holder, ..)| holder == *who)
}

/// Returns the selected decisions that wait and can still take effect, with their proposals.
fn waiting(document: &Document, is_selected: impl Fn(&Body) -> bool) -> Vec<(Proposal<'_>, &Body)> {
    let fates = Fates::of(document);
    let selected = Proposal::all_decisions(document).filter(|(_, decision)| is_selected(decision));
    selected.filter(|(proposal, _)| fates.fate(&proposal.id()).can_act()).collect()
}

impl Ending {
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.blocked.is_empty()
    }

    pub fn decisions(&self) -> Vec<&Body> {
        self.steps.iter().map(|(body, _)| body).collect()
    }

    /// Plans how `signer` ends the rights of `who`, including the proposed ones.
    pub fn plan(document: &Document, who: PrincipalId, signer: &PrincipalId, names: &Names) -> Self {
        let mut ending = Self::default();
        ending.add_admin(document, who, signer, names);
        if let Some(tenant) = document.tenant() {
            ending.add_roles(document, tenant, who, signer, names);
        }
        ending
    }

    fn add_admin(&mut self, document: &Document, who: PrincipalId, signer: &PrincipalId, names: &Names) {
        let admins = admins_of(document);
        let (kind, noun) =
            if document.mesh().is_some() { (Kind::Operator, "operator") } else { (Kind::Admin, "admin") };
        let name = names.name(&who);
        let Some(known) = admins.get(&who) else {
            // Nodes accept no suspension of a person who is not an admin yet.
            for (proposal, _) in waiting(document, |body| matches!(body, Body::AddAdmin(new) if new.principal == who)) {
                let (id, author) = (short(&proposal.id()), names.name(&proposal.support.author));
                self.blocked.push(format!(
                    "a waiting proposal would make {name} an {noun}; let {author} run `keymesh pending withdraw {id}`, and then \
                     repeat this command"
                ));
            }
            return;
        };
        let others = admins.iter().filter(|(id, admin)| **id != who && !admin.suspended).map(|(id, _)| id);
        if admins.len() == 1 {
            let what =
                format!("{name} is the only {noun}; without any, no further changes are possible. First add another");
            return self.blocked.push(what);
        }
        match admins.get(signer) {
            None => self.blocked.push(format!("{name} is an {noun}; ask {}", list_words(&names.sorted(others)))),
            Some(me) => {
                self.steps.push((Body::RemoveAdmin(who), format!("remove {noun} {name}")));
                // Until enough admins agree to the removal, the person must not act. A lift ends only earlier suspensions.
                let can_return = || !waiting(document, |body| *body == Body::LiftSuspension(who)).is_empty();
                if !me.suspended && (!known.suspended || can_return()) {
                    self.steps.push((Body::SuspendAdmin(who), format!("suspend {noun} {name} until then")));
                    let after = Admins::of(&admins, kind).with_suspended(usize::from(!known.suspended));
                    self.warnings.extend(after.warning().filter(|_| after.is_stuck()));
                }
            }
        }
        if admins.len() == 2 {
            self.warnings.push(format!(
                "There are only {}, so {name} has to agree to the removal, too: keymesh approve. Until then, {name} stays \
                 suspended",
                count(2, noun)
            ));
        }
    }

    fn add_roles(
        &mut self,
        document: &Document,
        tenant: &TenantState,
        who: PrincipalId,
        signer: &PrincipalId,
        names: &Names,
    ) {
        let (present, proposals) = (roles_of(tenant, &who), waiting(document, |body| gives_role(body, &who)));
        let proposed =
            proposals.into_iter().flat_map(|(_, body)| given_roles(body)).map(|(_, role, scope)| (role, scope));
        for (role, scope) in BTreeSet::from_iter(proposed.chain(present.iter().copied())) {
            let noun = if present.contains(&(role, scope)) { "role" } else { "proposed role" };
            let body = Body::RevokeGrant(RoleRevocation { principal: who, role, scope });
            let what = format!("revoke the {noun} {role} in {} from {}", scope_path(tenant, &scope), names.name(&who));
            let right = Right::to(tenant, &body);
            match right.is_held(tenant, signer) {
                true => self.steps.push((body, what)),
                false => self.blocked.push(format!("{what}: {}", right.missing(tenant, signer, &body))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::situation::Situation;
    use keymesh_advisor::situation::losses::Loss;
    use keymesh_wire::body::{NewRoles, Person};

    use super::*;
    use crate::testing::document::{TestDocument, key_of, person};

    fn plan(document: &Document, who: &str, signer: &str) -> Ending {
        let names = Names::of_admins(&admins_of(document));
        Ending::plan(document, key_of(who).principal(), &key_of(signer).principal(), &names)
    }

    fn kinds(ending: &Ending) -> Vec<&'static str> {
        ending.steps.iter().map(|(body, _)| body.kind()).collect()
    }

    #[test]
    fn the_removal_of_the_third_operator_gets_a_warning() {
        let mesh = TestDocument::mesh().document;
        let situation = Situation::of(mesh.state(), &Default::default());
        let lost = situation.lost_by(&plan(&mesh, "cem", "ann").decisions());
        assert_eq!(Vec::from_iter(lost.iter().map(|row| row.loss)), [Loss::Operator]);
    }

    #[test]
    fn every_right_is_ended_by_those_who_may() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        for name in ["bob", "dora"] {
            let Person { principal, name } = person(name);
            let roles = vec![Role::Launcher, Role::Approver];
            tenant.sign(
                "ann",
                &Body::AssignRoles(NewRoles { principal, name, scope: Scope::Tenant, roles, until: None }),
            );
            tenant.make_block();
        }
        let bob = plan(&tenant.document, "bob", "ann");
        assert_eq!(kinds(&bob), ["remove-admin", "suspend-admin", "revoke-grant", "revoke-grant"]);
        assert!(bob.blocked.is_empty() && bob.warnings.is_empty(), "{bob:?}");
        assert_eq!(kinds(&plan(&tenant.document, "dora", "ann")), ["revoke-grant", "revoke-grant"]);
        let by_dora = plan(&tenant.document, "bob", "dora");
        assert!(by_dora.steps.is_empty() && by_dora.blocked.len() == 3, "{by_dora:?}");
        assert!(by_dora.blocked[0].contains("ask ann and cem"), "{by_dora:?}");
        assert_eq!(plan(&tenant.document, "eve", "ann"), Ending::default());
        assert!(can_act(&tenant.document, &key_of("dora").principal()));
    }

    #[test]
    fn proposed_rights_are_ended_once_or_named() {
        let (mut tenant, Person { principal, name }) = (TestDocument::tenant(2), person("dora"));
        tenant.make_block();
        let roles = NewRoles { principal, name, scope: Scope::Tenant, roles: vec![Role::Launcher], until: None };
        let (cem, addition) = (key_of("cem").principal(), Body::AddAdmin(person("dora")));
        let [role, _, lift, _] =
            [Body::AssignRoles(roles), Body::SuspendAdmin(cem), Body::LiftSuspension(cem), addition]
                .map(|body| tenant.sign("ann", &body));
        assert_eq!(plan(&tenant.document, "dora", "bob").blocked.len(), 1);
        for (name, proposal, left) in [("dora", role, &[][..]), ("cem", lift, &["remove-admin"][..])] {
            plan(&tenant.document, name, "bob").steps.iter().for_each(|(body, _)| _ = tenant.sign("bob", body));
            assert_eq!(kinds(&plan(&tenant.document, name, "bob")), left);
            tenant.sign("bob", &Body::Endorse(proposal));
            tenant.make_block();
            assert!(!can_act(&tenant.document, &key_of(name).principal()), "{name}");
        }
    }

    #[test]
    fn suspended_admins_can_only_propose_the_removal() {
        let mut mesh = TestDocument::mesh();
        mesh.sign("ann", &Body::SuspendAdmin(key_of("bob").principal()));
        assert_eq!(kinds(&plan(&mesh.document, "ann", "bob")), ["remove-admin"]);
        assert_eq!(kinds(&plan(&mesh.document, "bob", "ann")), ["remove-admin"], "bob is suspended already");
        assert!(!can_act(&mesh.document, &key_of("bob").principal()));
    }

    #[test]
    fn a_tenant_is_never_left_without_admins() {
        let mut tenant = TestDocument::tenant(1);
        for name in ["bob", "cem"] {
            let removal = tenant.sign("ann", &Body::RemoveAdmin(key_of(name).principal()));
            tenant.sign("cem", &Body::Endorse(removal));
        }
        assert_eq!(tenant.state().admins.len(), 1);
        let last = plan(&tenant.document, "ann", "bob");
        assert!(last.steps.is_empty() && last.blocked[0].contains("only admin"), "{last:?}");
    }
}
