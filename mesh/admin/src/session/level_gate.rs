//! Keeps commands from administering a document below [`BASE_LEVEL`], whose rules can lose keys, and from building
//! anything in a retired tenant.
//!
//! Nodes have no such gate, because machines, gateways and command lines of 0.5.0 continue to write to such a document.

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::situation::is_lost;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::{FIRST_LEVEL, Rule, needed_level};
use keymesh_wire::body::{Body, KeyState};
use keymesh_wire::ids::{KeyId, StatementId};
use keymesh_wire::printable::shell_word;
use keymesh_wire::suite::{BASE_LEVEL, Level};

use super::change_set::BaseState;
use crate::error::AdminError;
use crate::text::ids::short;

/// Returns an error if the document has to rise before a command may sign this statement.
pub(super) fn check(held: &impl BaseState, body: &Body) -> Result<(), AdminError> {
    let Some(mesh) = held.whole_document().filter(|document| document.mesh().is_some()) else {
        let tenant = held.tenant();
        if builds(body) {
            ensure_active(tenant)?;
        }
        return match passes(tenant.level().unwrap_or(FIRST_LEVEL), body) {
            true => Ok(()),
            false if matches!(body, Body::Halt(_)) => {
                Err(needs_upgrade(tenant).hint("`keymesh machine revoke` and `keymesh key suspend` work at once"))
            }
            false => Err(needs_upgrade(tenant)),
        };
    };
    // A new mesh gets its level with the first block, for which it needs nodes.
    let level = mesh.blocks().level();
    if passes(level, body) || level >= needed_level(body) && mesh.authority().adopted_level() >= BASE_LEVEL {
        return Ok(());
    }
    Err(refusal("the mesh", level, "keymesh mesh upgrade"))
}

/// Returns an error if the tenant is retired.
pub(crate) fn ensure_active(tenant: &PartialState) -> Result<(), AdminError> {
    let refusal = AdminError::usage(format!("tenant {} is retired", tenant.name()));
    if *tenant.is_retired() { Err(refusal.hint("`keymesh tenant list` shows the others")) } else { Ok(()) }
}

/// Returns true if a statement is of use only in a tenant that gets new keys.
fn builds(body: &Body) -> bool {
    match body {
        Body::Step(step) => builds(&step.body),
        Body::ProposeRoot(_) | Body::ReplaceRoot(_) | Body::NameHolders(_) | Body::SetFleet(_) | Body::AddClient(_) => {
            true
        }
        Body::CreateNamespace(_) | Body::CreateKeyring(_) | Body::CreateKey(_) | Body::AddVersion(_) => true,
        _ => false,
    }
}

/// Returns an error if the tenant has to rise. For commands that would otherwise stop halfway, or that sign no statement.
pub(crate) fn ensure_administered(tenant: &PartialState) -> Result<(), AdminError> {
    if tenant.level() >= Some(BASE_LEVEL) { Ok(()) } else { Err(needs_upgrade(tenant)) }
}

/// Returns an error if the tenant lacks a rule above [`BASE_LEVEL`].
pub(crate) fn ensure_rule(tenant: &PartialState, rule: Rule) -> Result<(), AdminError> {
    let what =
        format!("this needs the rules of level {}, which tenant {} does not have yet", rule.level(), tenant.name());
    let error =
        AdminError::usage(what).hint(format!("first run: keymesh tenant upgrade {}", shell_word(tenant.name())));
    if tenant.has(rule) { Ok(()) } else { Err(error) }
}

/// Refuses a proposal that erases keys or versions for lack of use, but is not marked as such. A request would stop it only
/// through clocks or through another statement.
pub(crate) fn ensure_stoppable(document: &Document, id: &StatementId, proposal: &Body) -> Result<(), AdminError> {
    let Some(tenant) = document.tenant() else { return Ok(()) };
    let is_declared = |key: &KeyId| tenant.keys.get(key).is_some_and(|key| key.is_unopposed(id));
    let command = match proposal {
        Body::RetireRoot(new) if new.ends_versions && !is_lost(tenant, &new.root) => {
            "root replace --retire --end-old-versions"
        }
        Body::SetKeyState(new) if !new.is_unused && is_declared(&new.key) => "key destroy --orphaned",
        _ => return Ok(()),
    };
    ensure_rule(tenant, Rule::BLOCKS_DECIDE_ERASURES)?;
    let what =
        format!("{} was proposed under earlier rules, which could erase a key that a machine asks for", short(id));
    Err(AdminError::usage(what)
        .hint(format!("its author runs `keymesh pending withdraw {}`, and repeats `keymesh {command}`", short(id))))
}

fn needs_upgrade(tenant: &PartialState) -> AdminError {
    let command = format!("keymesh tenant upgrade {}", shell_word(tenant.name()));
    refusal(&format!("tenant {}", tenant.name()), tenant.level().unwrap_or(FIRST_LEVEL), &command)
}

fn refusal(document: &str, level: Level, command: &str) -> AdminError {
    AdminError::usage(format!("{document} has the rules of level {level}, and this change needs level {BASE_LEVEL}"))
        .hint(format!("first run: {command}"))
}

fn passes(level: Level, body: &Body) -> bool {
    level >= BASE_LEVEL || level >= needed_level(body) && cannot_wait(body)
}

/// Returns true for denials and what undoes them, for what keeps machines booting, and for what a rise may need first.
fn cannot_wait(body: &Body) -> bool {
    match body {
        Body::SetKeyState(new) => !matches!(new.state, KeyState::Active | KeyState::Destroyed),
        Body::Endorse(_) | Body::Withdraw(_) | Body::Approve(_) | Body::AdoptLevel(_) => true,
        // A destruction has a deadline, and a mistaken denial is an outage.
        Body::Lift(_) | Body::Resume(_) | Body::LiftSuspension(_) => true,
        // The voters of a rise may have to be replaced first.
        Body::AdmitNode(_) | Body::PlaceNode(_) | Body::NameVoters(_) | Body::DeclareLost(_) => true,
        Body::RefreshShares(_) | Body::ReshareRoot(_) | Body::SendSetShares(_) | Body::DealForRecovery(_) => true,
        Body::Restore(_) | Body::Resubmitted(_) | Body::WaiveDenials(_) => true,
        // Admins check their backup before a rise.
        Body::VerifyBackup(_) | Body::PassDrill(_) => true,
        other => other.restricts(),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{revoke, who};
    use keymesh_wire::body::KeyStateChange;
    use keymesh_wire::ids::KeyringId;

    use super::*;

    #[test]
    fn only_denials_and_the_steps_of_a_rise_pass_below_the_base_level() {
        let state = |state| {
            Body::SetKeyState(KeyStateChange {
                key: KeyId::from_bytes([1; 32]),
                keyring: KeyringId::from_bytes([2; 32]),
                state,
                is_unused: false,
            })
        };
        let urgent = [
            revoke("i-1"),
            state(KeyState::Suspended),
            Body::DeclareLost(vec![who("n3")]),
            Body::AdoptLevel(BASE_LEVEL),
            Body::Lift(Vec::new()),
        ];
        let others = [state(KeyState::Active), state(KeyState::Destroyed), Body::SetEndorsements(1)];
        for level in (FIRST_LEVEL.0..BASE_LEVEL.0).map(Level) {
            assert!(urgent.iter().all(|body| passes(level, body)), "{level}");
            assert!(!others.iter().any(|body| passes(level, body)), "{level}");
        }
        assert!(others.iter().all(|body| passes(BASE_LEVEL, body)));
    }

    #[test]
    fn a_statement_that_would_be_void_at_the_level_does_not_pass() {
        let withdrawal = Body::Withdraw(keymesh_wire::ids::StatementId::from_bytes([1; 32]));
        assert_eq!([2, 3].map(|level| passes(Level(level), &withdrawal)), [false, true]);
    }
}
