//! The steps of `keymesh setup` from the tenant to its first backup.

use std::path::{Path, PathBuf};

use keymesh_admin::backup::require;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::holder;
use keymesh_admin::root::{self, accept_provider, drill, holders};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::holder_exchange::read_card;
use keymesh_admin::tenant::{self, NewTenant};
use keymesh_admin::text::format::{list_words, path_text};
use keymesh_advisor::planner::PlannedNode;

use super::{Turn, card_file, key_file};
use crate::commands::backup::routine::{self, Routine};
use crate::commands::plan::{HOLDERS_NEEDED, SAFE, SPARE, SavedPlan};
use crate::commands::tenant_file::{self, Apply};
use crate::input::confirm::{self, Consent};
use crate::output::Output;

const DRILL_REQUEST: &str = "drill.request";

pub(super) fn create(env: &mut Env, plan: &SavedPlan, consent: Consent) -> Result<Turn, AdminError> {
    let (nodes, name) = (&plan.mesh.nodes, &plan.mesh.answers.name);
    let mesh = env.mesh_document()?.mesh();
    // Operators may have admitted the nodes with the single commands.
    let is_elsewhere = |node: &&PlannedNode| {
        mesh.nodes
            .values()
            .any(|card| card.name == node.name && (&card.zone, &card.provider) != (&node.zone, &node.provider))
    };
    if let Some(node) = nodes.iter().find(is_elsewhere) {
        return Err(AdminError::usage(format!("{} is not in {}, as the plan says", node.name, node.zone))
            .hint("see `keymesh mesh show`, and correct answers.toml or replace the node"));
    }
    let new = NewTenant {
        name: name.clone(),
        admins: plan.admins(),
        endorsements: plan.unusual_approvals(),
        nodes: nodes.iter().map(|node| node.name.clone()).collect(),
        own: nodes.iter().filter(|node| node.own).map(|node| node.name.clone()).collect(),
        ..NewTenant::default()
    };
    let creation = tenant::create(env, new)?;
    consent.finish(env, creation)?;
    Ok(Turn::Signed(format!("created the tenant {name} for {}", list_words(&plan.admins()))))
}

pub(super) fn accept_provider(env: &Env, plan: &SavedPlan, consent: Consent) -> Result<Turn, AdminError> {
    let provider = plan.mesh.accepted_provider.as_deref().expect("only such a plan has this step");
    signed(consent.apply(env, accept_provider::propose(env, provider)?)?)
}

pub(super) fn create_root(env: &Env, plan: &SavedPlan, consent: Consent) -> Result<Turn, AdminError> {
    signed(consent.apply(env, root::create(env, plan.committees(), Vec::new())?)?)
}

pub(super) fn name_holders(env: &Env, plan: &SavedPlan, consent: Consent) -> Result<Turn, AdminError> {
    let names = plan.holders();
    let missing = Vec::from_iter(
        names.iter().map(|name| card_file(name)).filter(|card| !card.exists()).map(|card| path_text(&card)),
    );
    if !missing.is_empty() {
        return Ok(Turn::Waits(format!(
            "copy {} to this directory. Each recovery holder gets such a card on an offline computer:\n  \
             keymesh holder new NAME --out NAME.holder-key",
            list_words(&missing)
        )));
    }
    for name in &names {
        match read_card(&card_file(name)) {
            Ok(card) if card.name == *name => {}
            Ok(card) => return Ok(Turn::Waits(format!("{name}.holder is the card of {}; replace it", card.name))),
            Err(error) => return Turn::of_error(error),
        }
    }
    let output = consent
        .apply(env, holders::propose(env, &names.each_ref().map(|name| card_file(name)), HOLDERS_NEEDED, None)?)?;
    let recipient = holder::show(&card_file(SAFE), || Ok(None)).ok().and_then(|card| card.for_backups);
    let check = recipient.map(|fingerprint| {
        format!("\nTell the approvers personally the fingerprint for backups of {SAFE}.holder: {fingerprint}")
    });
    let text = format!(
        "signed the recovery holders: any {HOLDERS_NEEDED} of {}{}",
        list_words(&names),
        check.unwrap_or_default()
    );
    signed(Output { text, ..output })
}

pub(super) fn require_backup(env: &Env, consent: Consent) -> Result<Turn, AdminError> {
    signed(consent.apply(env, require::require(env, Some(&card_file(SAFE)), None)?)?)
}

pub(super) fn apply_file(env: &Env, plan: &SavedPlan, consent: Consent) -> Result<Turn, AdminError> {
    let file = plan.tenant_file().expect("only such a plan has this step");
    let text = format!("signed the changes in {}", file.display());
    match tenant_file::apply(env, &Apply { file, check: false, markdown: false, prune: false, consent }) {
        Ok(output) if output.bad => signed(output),
        Ok(_) => Ok(Turn::Signed(text)),
        Err(error) => Turn::of_error(error),
    }
}

/// Writes the request for the holders, and evaluates their answers once enough are here.
pub(super) fn drill(env: &Env, plan: &SavedPlan) -> Result<Turn, AdminError> {
    let request = Path::new(DRILL_REQUEST);
    if !request.exists() {
        // The custodians may still be dealing.
        return Ok(match drill::request(env, request, None) {
            Ok(_) => Turn::Prepared(format!("wrote {DRILL_REQUEST}, which tests the shares of the recovery holders")),
            Err(error) => Turn::Waits(error.to_string()),
        });
    }
    let answers = plan.holders().map(|name| PathBuf::from(format!("drill-{name}.answer")));
    let answers = Vec::from_iter(answers.into_iter().filter(|answer| answer.exists()));
    if answers.len() < usize::from(HOLDERS_NEEDED) {
        return Ok(Turn::Waits(format!(
            "carry {DRILL_REQUEST} to {HOLDERS_NEEDED} of {}, and copy their answers to this directory. Each runs, offline:\n  \
             keymesh holder open {DRILL_REQUEST} --holder NAME.holder-key",
            list_words(&plan.holders())
        )));
    }
    drill::evaluate(env, request, &answers)
        .and_then(|plan| confirm::apply(env, plan))
        .map_or_else(Turn::of_error, signed)
}

pub(super) fn back_up(env: &Env) -> Result<Turn, AdminError> {
    let (to, key) = ([SAFE, SPARE].map(card_file), key_file(SAFE));
    if !key.exists() {
        return Ok(Turn::Waits(format!(
            "{} is not here, so write and check the first backup yourself:\n  \
             keymesh backup --to {SAFE}.holder --to {SPARE}.holder --holder KEYFILE",
            key.display()
        )));
    }
    signed(routine::run(env, &Routine { out: None, to: to.into(), holder: Some(key) })?)
}

/// Ends the command if the result of a step is a problem.
fn signed(output: Output) -> Result<Turn, AdminError> {
    let text = output.text.trim_end().to_owned();
    if output.bad { Err(AdminError::new(ErrorKind::Refused, text)) } else { Ok(Turn::Signed(text)) }
}
