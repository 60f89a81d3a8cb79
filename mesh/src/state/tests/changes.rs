//! Tests of changes, one for each of their rules. Every state is folded in several orders of delivery (I3).

use keymesh_wire::body::*;
use keymesh_wire::ids::{BlobHash, KeyringId, StatementId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::Millis;

use super::approvals::raise_level_to;
use super::backups::restore_tenant;
use super::blocks::{agree_on_block, document, now, settle_after, with_first_block};
use super::clients::client;
use super::document_builder::*;
use super::issuers::issuer;

const ADMINS: [&str; 2] = ["ann", "bob"];

/// A tenant in which two of Ann, Bob and Cem have to agree. `ci` is a proposer, and Eve an auditor.
struct Tenant {
    builder: DocumentBuilder,
    keyring: KeyringId,
    number: u32,
    /// The proposal of the last block.
    block: StatementId,
}

impl Tenant {
    fn new() -> Self {
        Self::at(Level(6))
    }

    fn at(level: Level) -> Self {
        let mut builder = with_first_block(2);
        let namespace = builder.namespace("ann", None, "dev");
        let keyring = builder.keyring("ann", namespace, "disks");
        raise_level_to(&mut builder, 2, level);
        for body in [assign("ci", Role::Proposer), assign("eve", Role::Auditor), trust("old")] {
            builder.propose_and_endorse(&ADMINS, &body);
        }
        let mut tenant = Self { block: builder.genesis(), builder, keyring, number: 2 };
        tenant.settle();
        tenant
    }

    /// Makes all statements final.
    fn settle(&mut self) {
        self.number += 1;
        agree_on_block(&mut self.builder, self.number);
        self.block = document(&self.builder).blocks().last().expect("a block").proposal;
    }

    fn propose(&mut self, author: &str, bodies: &[Body]) -> StatementId {
        let heads = self.builder.heads();
        self.builder.change_after(author, self.block, &heads, bodies)
    }

    fn agree(&mut self, bodies: &[Body]) {
        let proposal = self.propose("ann", bodies);
        self.builder.endorse("bob", proposal);
        self.settle();
    }

    fn quota(&self) -> Option<u64> {
        now(&self.builder).quotas.get(&Scope::Tenant).copied()
    }

    fn has_role(&self, name: &str) -> bool {
        now(&self.builder).grants.iter().any(|grant| grant.principal == who(name))
    }

    /// Returns the number of admins who support each pending proposal.
    fn pending(&self) -> Vec<usize> {
        now(&self.builder).pending.iter().map(|pending| pending.persons.len()).collect()
    }
}

fn assign(name: &str, role: Role) -> Body {
    let (principal, name) = (who(name), name.to_owned());
    Body::AssignRoles(NewRoles { principal, name, scope: Scope::Tenant, roles: vec![role], until: None })
}

fn quota(keys: u64) -> Body {
    Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(keys) })
}

fn issuer_called(name: &str) -> Issuer {
    Issuer { name: name.to_owned(), ..issuer(name) }
}

fn trust(name: &str) -> Body {
    Body::TrustEvidence(issuer_called(name).to_trusted())
}

fn distrust(name: &str) -> Body {
    Body::DistrustEvidence(BlobHash::of(&issuer_called(name).to_trusted().certificate))
}

#[test]
fn steps_take_effect_only_together() {
    let mut tenant = Tenant::new();
    let issuers = |tenant: &Tenant| ["old", "new"].map(|name| now(&tenant.builder).issuer(name).is_some());
    let proposal =
        tenant.propose("ann", &[trust("new"), distrust("old"), revoke_grant("eve", Role::Auditor, Scope::Tenant)]);
    let steps: Vec<StatementId> = document(&tenant.builder).steps_of(&proposal).iter().map(|step| step.id()).collect();
    let endorsements: Vec<StatementId> = steps.iter().map(|step| tenant.builder.endorse("bob", *step)).collect();
    assert!(endorsements.len() == 3 && endorsements.iter().all(|id| document(&tenant.builder).is_invalid(id)));
    tenant.settle();
    assert_eq!((issuers(&tenant), tenant.has_role("eve"), tenant.pending()), ([true, false], true, vec![1]));
    tenant.builder.endorse("bob", proposal);
    assert_eq!((issuers(&tenant), tenant.has_role("eve")), ([true, false], true), "it needs a block");
    assert!(document(&tenant.builder).blocks().is_awaited());
    tenant.settle();
    assert_eq!((issuers(&tenant), tenant.has_role("eve"), tenant.pending()), ([false, true], false, vec![]));
}

#[test]
fn a_change_must_name_a_block_of_the_chain() {
    let mut tenant = Tenant::new();
    let act = BlockMessage::Propose { ballot: 7, block: None, prepared: None };
    let invented = tenant.builder.sign("n5", &Body::Block(BlockStatement { number: 99, act }));
    let proposal = tenant.builder.change_after("ann", invented, &[], &[quota(1)]);
    tenant.builder.endorse("bob", proposal);
    tenant.settle();
    assert_eq!((tenant.quota(), tenant.pending()), (None, vec![]));
}

#[test]
fn a_change_closes_when_its_object_changes_even_if_that_is_undone() {
    let mut tenant = Tenant::new();
    tenant.agree(&[quota(1)]);
    let (read, early) = (tenant.block, tenant.propose("cem", &[quota(9), assign("fay", Role::Auditor)]));
    tenant.agree(&[assign("gus", Role::Auditor)]);
    assert_eq!(tenant.pending(), [1], "another object changed");
    tenant.builder.propose_and_endorse(&ADMINS, &quota(2));
    tenant.settle();
    tenant.agree(&[quota(1)]);
    let late = tenant.builder.change_after("cem", read, &[], &[quota(8)]);
    [early, late].into_iter().for_each(|proposal| _ = tenant.builder.endorse("bob", proposal));
    tenant.settle();
    assert_eq!((tenant.quota(), tenant.has_role("fay"), tenant.pending()), (Some(1), false, vec![]));
}

#[test]
fn a_change_on_an_old_block_stays_closed_after_the_later_ones_are_forgotten() {
    let mut tenant = Tenant::new();
    let read = tenant.block;
    tenant.agree(&[quota(1)]);
    tenant.builder.wait(Millis::seconds(31 * 24 * 3600));
    tenant.settle();
    let late = tenant.builder.change_after("cem", read, &[], &[quota(8)]);
    tenant.builder.endorse("bob", late);
    tenant.settle();
    assert_eq!(tenant.quota(), Some(1));
    tenant.agree(&[quota(2)]);
    assert_eq!(tenant.quota(), Some(2));
}

#[test]
fn equal_changes_add_up_whatever_their_authors_had_seen() {
    let mut tenant = Tenant::new();
    let steps = [quota(1), assign("fay", Role::Auditor)];
    let first = tenant.propose("ann", &steps);
    tenant.builder.namespace("ann", None, "other");
    tenant.settle();
    let second = tenant.propose("bob", &steps);
    assert_eq!(tenant.pending(), [2], "they are listed once");
    tenant.settle();
    assert_eq!((tenant.quota(), tenant.pending()), (Some(1), vec![]));
    assert!([first, second].iter().all(|proposal| document(&tenant.builder).is_in_effect(proposal)));
}

#[test]
fn a_closed_change_lends_no_endorsement() {
    let mut tenant = Tenant::new();
    let replaced = tenant.propose("ci", &[quota(1)]);
    tenant.builder.endorse("ann", replaced);
    tenant.builder.sign("ci", &Body::Withdraw(replaced));
    tenant.propose("bob", &[quota(1)]);
    tenant.settle();
    assert_eq!((tenant.quota(), tenant.pending()), (None, vec![1]));
}

#[test]
fn a_proposer_has_no_vote() {
    let mut tenant = Tenant::new();
    let proposal = tenant.propose("ci", &[assign("ci", Role::Delegator), quota(1)]);
    tenant.builder.endorse("ci", proposal);
    tenant.builder.endorse("ann", proposal);
    tenant.propose("eve", &[quota(2)]);
    tenant.builder.sign("ci", &quota(3));
    tenant.settle();
    assert_eq!((tenant.quota(), tenant.pending()), (None, vec![1]));
    tenant.builder.endorse("bob", proposal);
    tenant.settle();
    assert_eq!(tenant.quota(), Some(1));
}

#[test]
fn roles_from_a_change_neither_end_with_its_proposer_nor_are_the_proposers_to_revoke() {
    let mut tenant = Tenant::new();
    let proposal = tenant.propose("ci", &[assign("fay", Role::Auditor)]);
    ADMINS.into_iter().for_each(|admin| _ = tenant.builder.endorse(admin, proposal));
    tenant.settle();
    tenant.builder.sign("ci", &revoke_grant("fay", Role::Auditor, Scope::Tenant));
    tenant.settle();
    tenant.builder.sign("ann", &revoke_grant("ci", Role::Proposer, Scope::Tenant));
    assert!(tenant.has_role("fay") && !tenant.has_role("ci"));
}

#[test]
fn a_change_stays_closed_when_its_author_gets_the_right_back() {
    let mut tenant = Tenant::new();
    let proposal = tenant.propose("ci", &[quota(1)]);
    tenant.builder.sign("ann", &revoke_grant("ci", Role::Proposer, Scope::Tenant));
    assert_eq!(tenant.pending(), [0; 0]);
    tenant.settle();
    tenant.agree(&[assign("ci", Role::Proposer)]);
    ADMINS.into_iter().for_each(|admin| _ = tenant.builder.endorse(admin, proposal));
    tenant.settle();
    assert_eq!(tenant.quota(), None);
}

#[test]
fn a_withdrawal_ends_all_signatures_for_the_same_steps_except_later_ones() {
    let mut tenant = Tenant::new();
    let proposal = tenant.propose("ci", &[quota(1)]);
    tenant.propose("ann", &[quota(1)]);
    let endorsement = tenant.builder.endorse("ann", proposal);
    tenant.settle();
    tenant.builder.sign("ann", &Body::Withdraw(endorsement));
    assert!(document(&tenant.builder).blocks().is_awaited(), "voters make the withdrawal final");
    tenant.builder.endorse("bob", proposal);
    tenant.settle();
    assert_eq!((tenant.quota(), tenant.pending()), (None, vec![1]));
    tenant.builder.endorse("ann", proposal);
    tenant.settle();
    assert_eq!(tenant.quota(), Some(1));
}

#[test]
fn a_block_counts_only_the_withdrawals_in_it() {
    for (is_in_block, expected) in [(false, Some(1)), (true, None)] {
        let mut tenant = Tenant::new();
        let proposal = tenant.propose("ann", &[quota(1)]);
        let endorsement = tenant.builder.endorse("bob", proposal);
        let withdrawal = tenant.builder.sign_after("ann", &[proposal], &Body::Withdraw(proposal));
        let contents = if is_in_block { vec![endorsement, withdrawal] } else { vec![endorsement] };
        settle_after(&mut tenant.builder, tenant.number + 1, &contents);
        assert_eq!(tenant.quota(), expected);
    }
}

#[test]
fn a_block_applies_one_of_two_rival_changes_and_none_after_a_single_statement() {
    for has_single in [false, true] {
        let mut tenant = Tenant::new();
        for (keys, name) in [(1, "fay"), (2, "gus")] {
            let proposal = tenant.propose("ann", &[quota(keys), assign(name, Role::Auditor)]);
            tenant.builder.endorse("bob", proposal);
        }
        if has_single {
            tenant.builder.propose_and_endorse(&ADMINS, &quota(3));
        }
        tenant.settle();
        let result = (tenant.quota(), tenant.has_role("fay"), tenant.has_role("gus"));
        let expected =
            if has_single { &[(Some(3), false, false)][..] } else { &[(Some(1), true, false), (Some(2), false, true)] };
        assert!(expected.contains(&result) && tenant.pending().is_empty(), "{result:?}");
    }
}

#[test]
fn an_explicit_revocation_beats_a_step_that_had_not_seen_it() {
    let mut tenant = Tenant::new();
    let proposal = tenant.builder.change_after("ann", tenant.block, &[], &[assign("fay", Role::Auditor), quota(1)]);
    let endorsement = tenant.builder.sign_after("bob", &[proposal], &Body::Endorse(proposal));
    tenant.builder.sign_after("cem", &[tenant.block], &revoke_grant("fay", Role::Auditor, Scope::Tenant));
    settle_after(&mut tenant.builder, tenant.number + 1, &[endorsement]);
    assert_eq!((tenant.quota(), tenant.has_role("fay")), (Some(1), false));
}

#[test]
fn a_restore_keeps_the_changes_in_effect_and_closes_the_others() {
    let mut tenant = Tenant::new();
    tenant.agree(&[quota(1)]);
    tenant.propose("ann", &[quota(2)]);
    tenant.settle();
    assert_eq!(tenant.pending(), [1]);
    restore_tenant(&mut tenant.builder);
    let changes = now(&tenant.builder).pending.into_iter().filter(|pending| pending.is_change());
    assert_eq!((tenant.quota(), changes.count()), (Some(1), 0));
}

#[test]
fn steps_must_be_ordered_by_one_author_and_in_places_that_exist() {
    let mut tenant = Tenant::new();
    let chain = |tenant: &mut Tenant, steps: &[(&str, Body)]| {
        let last = steps.iter().fold(tenant.block, |last, (author, body)| {
            tenant.builder.sign_after(author, &[last], &Body::Step(Step::new(last, body.clone())))
        });
        let proposal = tenant.builder.sign_after("ann", &[last], &Body::ProposeChange(ChangeProposal::new(last, None)));
        !document(&tenant.builder).is_invalid(&proposal)
    };
    let nowhere = Body::AddClient(client(KeyringId::from_bytes([1; 32]), "app", "gw"));
    assert!(chain(&mut tenant, &[("ann", quota(1)), ("ann", policy(""))]));
    assert!(!chain(&mut tenant, &[("ann", policy("")), ("ann", quota(1))]), "out of order");
    assert!(!chain(&mut tenant, &[("ann", quota(1)), ("ann", quota(2))]), "one object twice");
    assert!(!chain(&mut tenant, &[("bob", quota(1)), ("ann", policy(""))]), "two authors");
    assert!(!chain(&mut tenant, &[("ann", nowhere)]), "an unknown keyring");
    assert!(!chain(&mut tenant, &[]), "no steps");
    assert!(!chain(&mut Tenant::at(Level(5)), &[("ann", quota(1))]), "an earlier level");
}

#[test]
fn a_fleet_is_revoked_only_with_its_change() {
    let mut tenant = Tenant::new();
    let revocation = Body::Revoke(Revocation { subject: Subject::Fleet("web".into()), reason: "removed".into() });
    let proposal = tenant.propose("ann", &[revocation]);
    tenant.settle();
    assert!(now(&tenant.builder).denial_of_fleet("web").is_none());
    tenant.builder.endorse("bob", proposal);
    tenant.settle();
    assert!(now(&tenant.builder).denial_of_fleet("web").is_some());
}

#[test]
fn an_agreed_policy_refuses_before_its_block() {
    let mut tenant = Tenant::new();
    let heads = |tenant: &Tenant| now(&tenant.builder).policies.get(&Scope::Tenant).map_or(0, Vec::len);
    tenant.agree(&[policy("permit(principal, action, resource);")]);
    let proposal = tenant.propose("ann", &[policy("")]);
    assert_eq!(heads(&tenant), 1);
    let endorsement = tenant.builder.endorse("bob", proposal);
    assert_eq!(heads(&tenant), 2);
    assert_eq!(now(&tenant.builder).restrictions_of(&tenant.keyring).expect("a block").1, [endorsement]);
    tenant.settle();
    assert_eq!(heads(&tenant), 1);
}

#[test]
fn a_preview_shows_the_state_that_a_change_leads_to() {
    let mut tenant = Tenant::new();
    tenant.agree(&[assign("eve", Role::Delegator), policy("// one")]);
    tenant.builder.sign("eve", &assign("fay", Role::Auditor));
    tenant.settle();
    let steps = [
        quota(4),
        policy("// two"),
        trust("new"),
        distrust("old"),
        revoke_grant("eve", Role::Delegator, Scope::Tenant),
        Body::AddClient(client(tenant.keyring, "app", "gw")),
    ];
    let shown = |state: &crate::state::TenantState| {
        let texts: Vec<String> = state.policies.values().flatten().map(|head| head.text.clone()).collect();
        let client = state.client(&tenant.keyring, "app").map(|client| client.new.clone());
        (state.quotas.clone(), texts, state.evidence_roots.clone(), state.grants.clone(), client)
    };
    let preview = document(&tenant.builder).after(&steps).expect("steps");
    let crate::state::DocumentState::Tenant(preview) = &*preview else { panic!("a tenant") };
    assert!(
        tenant.has_role("fay") && preview.grants.iter().all(|grant| grant.name != "fay"),
        "it ends with its delegator"
    );
    let proposal = tenant.builder.change_after("ann", tenant.block, &tenant.builder.heads(), &steps);
    tenant.builder.endorse("bob", proposal);
    agree_on_block(&mut tenant.builder, tenant.number + 1);
    assert_eq!(shown(preview), shown(&now(&tenant.builder)));
}

#[cfg(feature = "mutants")]
#[test]
fn each_broken_rule_of_changes_is_detected() {
    use crate::mutant::{Mutant, with};
    let cases: [(Mutant, fn()); 10] = [
        (Mutant::RemovalActsAlone, steps_take_effect_only_together),
        (Mutant::AnyBlockNamed, a_change_must_name_a_block_of_the_chain),
        (Mutant::OutdatedChangeApplies, a_change_closes_when_its_object_changes_even_if_that_is_undone),
        (Mutant::ClosedChangeLends, a_closed_change_lends_no_endorsement),
        (Mutant::ProposerVotes, a_proposer_has_no_vote),
        (Mutant::WithdrawalEndsOneSignature, a_withdrawal_ends_all_signatures_for_the_same_steps_except_later_ones),
        (Mutant::OpenWithdrawalCounts, a_block_counts_only_the_withdrawals_in_it),
        (Mutant::RivalChangesApply, a_block_applies_one_of_two_rival_changes_and_none_after_a_single_statement),
        (Mutant::GrantBeatsRevoke, an_explicit_revocation_beats_a_step_that_had_not_seen_it),
        (Mutant::ChangeSurvivesRestore, a_restore_keeps_the_changes_in_effect_and_closes_the_others),
    ];
    let survives = |(mutant, test): &(Mutant, fn())| std::panic::catch_unwind(|| with(Some(*mutant), test)).is_ok();
    assert_eq!(cases.into_iter().filter(survives).map(|(mutant, _)| mutant).collect::<Vec<_>>(), []);
}
