//! Lets a person accept a history of a tenant that contradicts what the context remembers.

use keymesh_client::known_history::{ConfirmedHistory, Fingerprint, Fingerprints, View as ShownView};
use keymesh_entries::custody::custody_proof;
use keymesh_entries::overview;
use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::ids::{RootId, TenantId};
use serde::Serialize;

use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::report::remembered_admins::RememberedAdmins;
use crate::session::connect::{self, Reader};
use crate::session::custodian_quorum::CustodianQuorum;
use crate::session::env::Env;
use crate::session::known_admins::{self, Memory};
use crate::session::tenant_lookup;
use crate::text::Render;
use crate::text::format::{list_words, printable};
use crate::text::view::View;
use crate::warning::WarningKind;

/// Shows the history that the nodes have. With its `fingerprint`, the plan replaces the context's memory of the tenant.
pub fn confirm(
    env: &Env,
    named: Option<&str>,
    fingerprint: Option<Fingerprint>,
) -> Result<Plan<ShownHistory>, AdminError> {
    let tenant = tenant_lookup::tenant_id(env, named)?;
    let memory = Memory::read(env, &tenant)?;
    let (shown, follows_memory) = read(env, tenant, &memory)?;
    let live = shown.roots.iter().filter(|root| root.live).map(|root| ShownRoot {
        root: root.root,
        replaced_by: root.replaced_by,
        committees: root.committees.iter().map(|committee| describe(env, &committee.spec)).collect(),
    });
    let report = ShownHistory {
        tenant,
        admins: RememberedAdmins::new(&shown.history.admins, memory.known.as_ref().map(|known| &known.admins)),
        roots: live.collect(),
        fingerprints: shown.fingerprints,
        follows_memory: memory.known.map(|_| follows_memory),
        confirmed: fingerprint.is_some(),
    };
    match fingerprint {
        None => Ok(Plan::done(report)),
        Some(given) if given == shown.fingerprints.history => {
            let consequence =
                "This context forgets the admins and roots that it knows, and seals new keys to these roots.";
            let impact = [report.facts(), vec![consequence.to_owned()]].concat();
            Ok(Draft::with(shown.history).warn(impact).then(move |env, history| {
                known_admins::file(env)?.overrule(tenant, &history)?;
                Ok(report)
            }))
        }
        Some(_) => {
            let what = "the history that the nodes show has another fingerprint, so nothing was changed";
            Err(AdminError::new(ErrorKind::Refused, what).hint(
                "ask again for the fingerprint for command lines; if it still differs, you and that admin see different histories",
            ))
        }
    }
}

/// Reads the history as a new context would. Also returns true if it follows from `memory`.
fn read(env: &Env, tenant: TenantId, memory: &Memory) -> Result<(ConfirmedHistory, bool), AdminError> {
    let (doors, new) = (connect::all_doors(env, &env.mesh_document()?.document), Memory::default());
    match Reader::signed_in(env)?.all(&doors, tenant.into(), "the tenant") {
        Ok(held) => {
            let proven = held.document.tenant().map(overview::trust).and_then(|(admins, roots)| {
                let proof = new.count(tenant, &custody_proof(&held.document))?;
                ShownView { proof: &proof, admins: &admins, roots: &roots }.proven()
            });
            let what = "the admins' signatures alone do not lead to the admins and roots that the nodes show";
            let unproven =
                AdminError::new(ErrorKind::Disagree, what).hint("try again when all changes of admins are final");
            let follows = memory.follow(env, &held.document);
            let follows = follows.inspect_err(|doubt| env.warn(WarningKind::DoubtedHistory, &doubt.message));
            Ok((proven.ok_or(unproven)?, follows == Ok(true)))
        }
        // Teams may read only their part.
        Err(refusal) if refusal.is_denied() => CustodianQuorum::connect_with(env, tenant, doors, &new)
            .and_then(|mut quorum| Some((quorum.confirmed_history(&new)?, quorum.confirmed_history(memory).is_some())))
            .ok_or_else(|| refusal.hint("with a role in a part of the tenant, try again when its custodians answer")),
        Err(error) => Err(error),
    }
}

fn describe(env: &Env, committee: &CommitteeSpec) -> String {
    let name = |node| env.mesh_state().and_then(|mesh| mesh.nodes.get(node)).map(|card| printable(&card.name));
    let members: Vec<String> =
        committee.members.iter().map(|node| name(node).unwrap_or_else(|| node.short())).collect();
    format!("{} of {}", committee.threshold, members.join(" "))
}

/// The result of `keymesh tenant confirm`.
#[derive(Debug, Serialize)]
pub struct ShownHistory {
    tenant: TenantId,
    #[serde(flatten)]
    admins: RememberedAdmins,
    roots: Vec<ShownRoot>,
    fingerprints: Fingerprints,
    /// True if the context needed no confirmation; `None` if it remembered nothing.
    follows_memory: Option<bool>,
    confirmed: bool,
}

#[derive(Debug, Serialize)]
struct ShownRoot {
    root: RootId,
    replaced_by: Option<RootId>,
    committees: Vec<String>,
}

impl ShownHistory {
    fn facts(&self) -> Vec<String> {
        let roots = self.roots.iter().map(|ShownRoot { root, replaced_by, committees }| {
            let state = replaced_by.map_or_else(|| "in use".to_owned(), |by| format!("replaced by {}", by.short()));
            format!("  root {}: {}; {state}", root.short(), list_words(committees))
        });
        [format!("The nodes show this of tenant {}:", self.tenant)]
            .into_iter()
            .chain(self.admins.lines())
            .chain(roots)
            .collect()
    }
}

impl Render for ShownHistory {
    fn text(&self, _: &View) -> String {
        let (tenant, Fingerprints { admins, history }) = (self.tenant, self.fingerprints);
        if self.confirmed {
            return format!("This context now follows the history {history} of tenant {tenant}.");
        }
        let verdict = match self.follows_memory {
            Some(true) => {
                "This history follows from what this context remembers, so it needs no confirmation here.".to_owned()
            }
            Some(false) => format!(
                "WARNING: this history contradicts what this context remembers. Only if two admins know why, and see the \
                 same fingerprint, run: keymesh tenant confirm {tenant} --fingerprint FINGERPRINT"
            ),
            None => "This context had not seen the tenant before, so it cannot tell whether this history is right."
                .to_owned(),
        };
        format!(
            "{}\n\nFingerprint for command lines and gateways: {history}\nFingerprint for recovery holders:           {admins}\n\n{verdict}",
            self.facts().join("\n")
        )
    }
}
