//! `keymesh invite` and `keymesh join`: add a colleague.
//!
//! The invitation grants nothing. The colleague creates a key and answers with its id, and only then does the inviter sign.

use std::path::{Path, PathBuf};

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, ValueEnum as _};
use keymesh_admin::error::AdminError;
use keymesh_admin::rules::lockout::Role;
use keymesh_admin::session::env::{ChangedDocument, Env};
use keymesh_admin::session::{names, signer, tenant_lookup};
use keymesh_admin::text::format::{harmless, list_words};
use keymesh_admin::{admins, role};
use keymesh_wire::ids::{MeshId, TenantId};
use keymesh_wire::name::new_name;
use keymesh_wire::printable::shell_word;

use super::Steps;
use super::approve::{self, Approve};
use super::init::OwnKey;
use crate::commands::context;
use crate::commands::context::invitation::{self, Invitee};
use crate::commands::role::RoleWord;
use crate::input::confirm::{Consent, apply, is_asked};
use crate::output::Output;

const ADMIN: &str = "admin";
const OPERATOR: &str = "operator";

/// Arguments of `keymesh invite`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  keymesh invite carol                  # writes carol.invitation, which grants nothing
  keymesh join carol.invitation         # Carol, on her computer; creates her key and prints the next line
  keymesh invite carol=who_51f0…        # makes her an admin, if enough admins agree

  keymesh invite lea --role approver    # fewer rights
  keymesh invite gus --role admin --role operator    # also manages the nodes

Check with the colleague, for example by telephone, that the id is really theirs. When a colleague leaves: keymesh revoke carol")]
pub(crate) struct Invite {
    /// The colleague's name, to write an invitation; or NAME=ID from the answer, to grant the rights
    #[arg(value_name = "NAME[=ID]")]
    who: String,
    /// Grant this: admin of the tenant, operator of the mesh, or a role in the whole tenant; repeatable
    #[arg(long = "role", value_name = "ROLE", default_value = ADMIN, value_parser = PossibleValuesParser::new(rights()))]
    roles: Vec<String>,
    /// Write the invitation to this file [default: NAME.invitation]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
}

/// Arguments of `keymesh join`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh join carol.invitation
  keymesh join mesh.invitation --as bob.key    # a founder; at a terminal, continues like `keymesh approve`

An invitation from `keymesh setup` keeps the command open for all approvals of the set-up.

If you have a key for this mesh, you keep it. Otherwise, one is created on this computer and never leaves it. At a terminal, you
can give it a passphrase. For a machine, see `keymesh-agent join`; for a node, `keymesh node join`.")]
pub(crate) struct Join {
    /// Read this invitation, which `keymesh invite` or `keymesh node add` wrote
    #[arg(value_name = "FILE")]
    invitation: PathBuf,
    #[command(flatten)]
    key: OwnKey,
}

/// Returns the words for everything that a colleague can become.
fn rights() -> Vec<PossibleValue> {
    let own =
        [PossibleValue::new(ADMIN).help("Manages the tenant"), PossibleValue::new(OPERATOR).help("Manages the nodes")];
    own.into_iter().chain(RoleWord::value_variants().iter().filter_map(RoleWord::to_possible_value)).collect()
}

/// Runs `keymesh invite`.
pub fn invite(env: &mut Env, invite: &Invite) -> Result<Output, AdminError> {
    let needs_tenant = invite.roles.iter().any(|role| role != OPERATOR);
    let tenant = needs_tenant.then(|| tenant_lookup::tenant_id(env, None)).transpose()?;
    if invite.who.contains('=') {
        return grant(env, invite, tenant);
    }
    let name = new_name(&invite.who)?;
    let out = invite.out.clone().unwrap_or_else(|| format!("{name}.invitation").into());
    let invitee = Invitee { name: name.clone(), tenant, roles: invite.roles.clone() };
    let mut output = invitation::write(env, &out, Some(invitee))?;
    output.text = format!(
        "{out} invites {name} as {}. It contains no secret and grants nothing yet.\n\
         Send it to {name}, who runs: keymesh join {word}\n\
         That prints a command for you to run, and the mesh's id, which has to be {}",
        list_words(&invite.roles),
        env.mesh()?,
        word = shell_word(&out.to_string_lossy()),
        out = out.display()
    );
    if invite.roles == [ADMIN] && env.key_file().is_ok_and(|key| operator_name(env, &key).is_some()) {
        output.text += &format!(
            "\nOnly operators like you manage the nodes. To invite {name} as both: keymesh invite {name} --role admin --role operator"
        );
    }
    Ok(output)
}

fn grant(env: &mut Env, invite: &Invite, tenant: Option<TenantId>) -> Result<Output, AdminError> {
    let person = names::person(&invite.who)?;
    if invite.consent.is_asked(env) {
        env.note_changed(match tenant {
            Some(id) => ChangedDocument::Tenant { id, name: tenant_lookup::stored_name(env, id)?.unwrap_or_default() },
            None => ChangedDocument::Mesh,
        });
    }
    let (name, id, roles) = (&person.name, person.principal, list_words(&invite.roles));
    invite
        .consent
        .ask(env, || vec![format!("make {name} {roles}. Check with {name} that this is the right id:\n{id}")])?;
    let mut steps = Steps::default();
    for right in &invite.roles {
        let plan = match RoleWord::from_str(right, false) {
            Ok(word) => role::grant(env, &person, &[word.into()], "/", None),
            Err(_) => admins::add(env, if right == OPERATOR { Role::Operator } else { Role::Admin }, &person, false),
        };
        steps.add(right, plan.and_then(|plan| apply(env, plan)).map_err(|error| steps.before(error))?);
    }
    Ok(steps.output())
}

/// Runs `keymesh join`.
pub fn join(env: &mut Env, join: &Join) -> Result<Output, AdminError> {
    let file = &join.invitation;
    let invitation = invitation::read(file)?;
    let Some(Invitee { name, tenant, roles }) = invitation.invitee else {
        return join_as_operator(env, file, invitation.mesh, invitation.setup.as_deref());
    };
    // The name becomes part of a path, and the inviter runs a command with all of these words.
    if new_name(&name).as_ref() != Ok(&name)
        || !roles.iter().all(|role| rights().iter().any(|known| known.matches(role, false)))
    {
        return Err(AdminError::content(file, "an invitation", "it has an invalid name or an unknown role"));
    }
    let mut steps = Steps::default();
    let key = join.key.find_or_create(env, Some(invitation.mesh), &name, &mut steps)?;
    save_context(env, (file, invitation.mesh), &key, tenant, &mut steps)?;
    let options: String = roles.iter().filter(|_| roles != [ADMIN]).map(|role| format!(" --role {role}")).collect();
    let answer = format!("keymesh invite {name}={}{options}", signer::whose(&key)?.1);
    steps.say(match roles == [OPERATOR] && operator_name(env, &key).is_some() {
        true => "You are an operator already, so you need not answer. Next: keymesh approve".to_owned(),
        false => format!("To get your rights, send this line back to the inviter, who runs it:\n  {answer}"),
    });
    steps.record("answer", answer);
    Ok(steps.output())
}

/// Accepts an invitation that names no person, as the founders get it from `keymesh node add`, and shows what waits.
/// `setup` is the tenant that `keymesh setup` builds.
fn join_as_operator(env: &mut Env, file: &Path, mesh: MeshId, setup: Option<&str>) -> Result<Output, AdminError> {
    let Some(key) = env.key_flag().cloned() else {
        return Err(AdminError::usage(format!("{} invites no one by name", file.display())).hint(
            "if you have a key already, pass it with --as KEYFILE; otherwise, ask for one from `keymesh invite NAME`",
        ));
    };
    let mut steps = Steps::default();
    save_context(env, (file, mesh), &key, None, &mut steps)?;
    let Some(name) = operator_name(env, &key) else {
        steps.say("No node has confirmed that this key is an operator's. To see what it may read: keymesh status");
        return Ok(steps.output());
    };
    steps.say(format!("You are the operator {name}."));
    if !is_asked(env) {
        steps.say("Next: keymesh approve");
        return Ok(steps.output());
    }
    env.progress(harmless(&format!("{}\n", steps.output().text)));
    let approved = match setup {
        Some(tenant) => approve::during_setup(env, tenant),
        None => approve::run(env, &Approve::default()),
    };
    approved.map_err(|error| error.hint("you have joined; continue with `keymesh approve`"))
}

fn save_context(
    env: &mut Env,
    (invitation, mesh): (&Path, MeshId),
    key: &Path,
    tenant: Option<TenantId>,
    steps: &mut Steps,
) -> Result<(), AdminError> {
    let (warnings, context) = context::join(env, invitation, key.to_owned(), tenant)?;
    steps.say(format!("Compare the mesh's id with the one that the inviter tells you: {mesh}"));
    warnings.into_iter().for_each(|note| steps.note(note));
    steps.record("context", context);
    Ok(())
}

/// Returns the name of the operator with this key.
fn operator_name(env: &Env, key: &Path) -> Option<String> {
    let (_, principal) = signer::whose(key).ok()?;
    Some(env.mesh_document().ok()?.mesh().admins.get(&principal)?.person.name.clone())
}
