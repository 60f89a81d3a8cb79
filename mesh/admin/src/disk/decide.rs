//! Proposes what machines have asked for: a disk's key, a loan, a new agent, or that a key is resumed.

use std::collections::BTreeMap;

use keymesh_advisor::fleets::PRICE_OF_LOANS;
use keymesh_wire::body::{Body, Loan, Owner, OwnerChange, ReplacedAgents};
use keymesh_wire::time::{Millis, WallTime};
use serde_json::json;

use crate::change::Change;
use crate::error::AdminError;
use crate::key::assign::{ensure_can_be_given, owner_of};
use crate::lift;
use crate::plan::{Draft, Plan};
use crate::session::change_set::{BaseState as _, ChangeSet};
use crate::session::clock;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::lookup;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::text::format::{list_words, printable};
use crate::text::names::key_path;
use crate::text::time::moment;
use crate::text::words::machine;
use keymesh_advisor::disk_requests::{DiskRequest, Want};
use keymesh_advisor::proposal::list::Proposal;

/// The length of a loan unless admins name another.
pub const DEFAULT_LOAN: Millis = Millis::seconds(8 * 3600);

/// Proposes to grant requests. The moves of keys are one change, which closes if one of the keys changes hands first.
///
/// # Errors
/// If there is no request, or two want the same.
pub fn grant(env: &Env, requests: &[&DiskRequest]) -> Result<Plan, AdminError> {
    if requests.is_empty() {
        return Err(AdminError::usage(
            "of the requests without a proposal, none has a valid proof, a silent owner and no rival",
        )
        .hint("`keymesh inbox` shows the proposals, and what to check; then decide with `keymesh approve MACHINE`"));
    }
    let agents: Vec<_> = requests.iter().filter(|one| one.wants == Want::NewAgent).collect();
    if let Some([one, _]) = agents.array_windows().find(|[one, next]| one.machine.instance == next.machine.instance) {
        return Err(AdminError::usage(format!("several new agents ask on {}", one.machine.instance)).hint(
            "find out why; if one is right, choose its number from the list of `keymesh approve` at a terminal",
        ));
    }
    let (mut changes, until) = (ChangeSet::on_confirmed_tenant(env)?, clock::now(env)?.plus(DEFAULT_LOAN));
    let (mut moves, mut done) = (Vec::new(), Vec::new());
    let mut impact: Vec<String> = requests.iter().map(|request| request.describe()).collect();
    for request in requests {
        let (name, owner) = (machine(&request.machine.instance), Owner::of(&request.machine));
        let paths = list_words(&request.keys.values().cloned().collect::<Vec<_>>());
        let keys = request.keys.keys().copied();
        done.push(match request.wants {
            Want::Key => {
                moves.extend(keys.map(|key| Body::SetOwner(OwnerChange { key, owner: Some(owner.clone()) })));
                format!("{name} owns {paths}")
            }
            Want::Loan => {
                keys.map(|key| Body::LendKey(Loan::new(key, owner.clone(), until)))
                    .try_for_each(|loan| changes.add(env, &loan).map(drop))?;
                impact.push(format!("WARNING: {PRICE_OF_LOANS}."));
                format!("{name} gets {paths} until {}", moment(until))
            }
            Want::NewAgent => {
                if let Some(old) = &request.owner {
                    changes.add(
                        env,
                        &Body::ReplaceAgents(ReplacedAgents::by(&owner.instance, old.agent, request.agent)),
                    )?;
                }
                format!("the new agent of {name} gets all its keys")
            }
            Want::Resumption => continue,
        });
    }
    // No request is granted while its key stays suspended.
    let asked: BTreeMap<_, _> = requests.iter().flat_map(|request| &request.keys).collect();
    for (key, path) in asked {
        if changes.held.tenant().keys.get(key).is_some_and(|key| key.is_needed_again()) {
            lift::add_interrupted(env, &mut changes, *key)?;
            done.push(format!("the destruction of {path} is cancelled"));
        }
    }
    if !moves.is_empty() {
        let change = Change::new(&changes.held.document, moves);
        changes.add_change(env, &change, None)?;
    }
    let loses = requests.iter().any(|request| matches!(request.wants, Want::Key | Want::NewAgent));
    impact.extend(loses.then(|| {
        "The present owner loses the key, but can decrypt the disk and its copies if it has kept it.".to_owned()
    }));
    let facts = json!({ "disks": requests });
    let checks: Vec<String> = requests.iter().flat_map(|request| request.checks()).collect();
    Ok(Draft::of(env, changes).warn(impact).send(NodeSelection::All, move |_, sent| {
        let when = if sent.is_effective() { "decided" } else { "proposed" };
        let lines: Vec<String> = done.iter().map(|what| printable(&format!("{when}: {what}"))).collect();
        sent.outcome([lines, checks].concat().join("\n")).facts(facts)
    }))
}

/// Proposes that a machine gets a key like its owner for this long. With zero, an earlier loan ends.
pub fn lend(env: &Env, key: &str, borrower: &str, lasts: Millis) -> Result<Plan, AdminError> {
    // The statement has to build on all earlier loans, which an overview does not show.
    let mut part = PartialTenant::of_document(connect::tenant_document(env, None, NodeSelection::All)?);
    let key = part.find_key(key)?;
    let (known, path) = (part.tenant().key(&key).expect("it was found"), key_path(part.tenant(), &key));
    ensure_can_be_given(env, part.tenant(), &key)?;
    let named = lookup::machine(&mut part, borrower)?;
    if lookup::enrolled(&named).is_none() {
        return Err(
            AdminError::usage(format!("{} is not enrolled", named.instance)).hint("let it join first, with --loan")
        );
    }
    let borrower = owner_of(excerpts::whole(part.tenant())?, &named, None, known.keyring)?;
    if known.owner.as_deref() == Some(&borrower) {
        return Err(AdminError::usage(format!("{borrower} owns {path}, so it needs no loan")));
    }
    let (now, proposed) = (clock::now(env)?, part.whole_document().into_iter().flat_map(Proposal::all));
    // A colleague who runs the same command later endorses the first loan, with its end.
    let same = Vec::from_iter(proposed).into_iter().find_map(|one| match one.statement.body()? {
        Body::LendKey(loan) if (loan.key, &loan.machine) == (key, &borrower) && now < loan.until => {
            one.lasts(loan.until, lasts).then_some(loan.until)
        }
        _ => None,
    });
    let until = if lasts == Millis(0) { WallTime::default() } else { same.unwrap_or(now.plus(lasts)) };
    let (loan, mut changes) = (Loan::new(key, borrower, until), ChangeSet::on_part(env, part)?);
    changes.add(env, &Body::LendKey(loan.clone()))?;
    let impact = Vec::from_iter((lasts > Millis(0)).then(|| format!("WARNING: {PRICE_OF_LOANS}.")));
    Ok(Draft::of(env, changes).warn(impact).send(NodeSelection::All, move |_, sent| {
        let (verb, Loan { machine, .. }) = (sent.report().verb(), &loan);
        let what = match lasts {
            Millis(0) => format!("the loan of key {path} to {machine} {verb} ended"),
            _ => format!("key {path} {verb} lent to {machine} until {}", moment(until)),
        };
        sent.outcome(what).facts(json!({ "loan": loan }))
    }))
}
