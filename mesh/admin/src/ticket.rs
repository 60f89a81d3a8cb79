//! Signs launch tickets for instances. Needs no node, so that CI systems can do it anywhere.

use keymesh_advisor::partial_state::PartialState;
use keymesh_client::tpm;
use keymesh_wire::body::{CustodyClass, Role, Scope};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::fleet::OwnKeys;
use keymesh_wire::ids::{KeyringId, Nonce, PrincipalId, TenantId};
use keymesh_wire::sign::{Identity, Signer};
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::{Ticket, TicketFile};
use keymesh_wire::time::Millis;
use keymesh_wire::tpm::TpmKeys;
use zeroize::Zeroizing;

use crate::error::{AdminError, ErrorKind};
use crate::report::roots::hash_of;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::level_gate::ensure_administered;
use crate::session::{clock, names, partial_tenant};
use crate::text::names::keyring_path;

/// The party that may use a ticket.
#[derive(Debug)]
pub struct Holder<'k> {
    pub instance: Option<String>,
    pub agent: Option<PrincipalId>,
    pub tpm: Option<&'k TpmKeys<'k>>,
    /// The keyring in which the machine may create its own keys; see [`own_keyring`].
    pub keyring: Option<KeyringId>,
}

/// The content of a ticket's file.
pub type Secret = Zeroizing<Vec<u8>>;

/// Finds a keyring in which the machines of a launcher, whose role has this `scope`, can create their own keys.
pub fn own_keyring(
    tenant: &PartialState,
    text: &str,
    launcher: &PrincipalId,
    scope: &Scope,
) -> Result<KeyringId, AdminError> {
    ensure_administered(tenant)?;
    let keyring = names::keyring(tenant, text)?;
    let (path, place) = (keyring_path(tenant, &keyring), Scope::Keyring(keyring));
    if tenant.keyrings()[&keyring].class != CustodyClass::Quorum {
        return Err(AdminError::usage(format!("machines cannot create keys in {path}, because it is leased"))
            .hint("name a keyring of class quorum"));
    }
    if !tenant.covers(scope, &place) || !tenant.may(launcher, Role::KeyMaker, place) {
        return Err(AdminError::new(
            ErrorKind::NotEntitled,
            format!("the machines of {launcher} cannot create keys in {path}"),
        )
        .hint("it needs the roles launcher and key-maker there"));
    }
    crate::session::sealing::ensure_not_lost(tenant, &tenant.keyrings()[&keyring].root)?;
    Ok(keyring)
}

/// Like [`own_keyring`], for the user's ticket. A complete id needs no node, and only the custodians check it.
pub fn find_own_keyring(env: &Env, text: &str) -> Result<KeyringId, AdminError> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    let launcher = env.signer()?.principal();
    partial_tenant::with(env, NodeSelection::First, |part| {
        // The role may still wait for endorsements.
        let scope = part.tenant().launcher(&launcher).map_or(Scope::Tenant, |role| role.scope);
        own_keyring(part.tenant(), text, &launcher, &scope)
    })
}

/// Signs a ticket. Returns it with its file.
pub fn sign(
    env: &Env,
    tenant: TenantId,
    Holder { instance, agent, tpm: machine, keyring }: Holder<'_>,
    launcher: &dyn Signer,
    valid: Millis,
) -> Result<(Verified<Ticket>, Secret), AdminError> {
    // Without an agent's key to name, the ticket names a one-time key, which is delivered with it. A node that only
    // forwards the ticket to the custodians does not have this key, so it cannot use the ticket.
    let bearer = agent.is_none().then(|| Identity::generate(&mut env.platform.rng()));
    let issued = clock::now(env)?;
    let ticket = Ticket {
        suite: Suite::V1,
        tenant,
        launcher: launcher.principal(),
        nonce: Nonce::from_bytes(env.platform.random_bytes()),
        instance,
        agent: agent.or(bearer.as_ref().map(Identity::principal)),
        issued,
        expires: issued.plus(valid),
        tpm: machine.map(TpmKeys::name),
        keyring,
    };
    let signed = Verified::sign_by(ticket, launcher).map_err(AdminError::usage)?;
    // Refuse a ticket here that nodes would reject as too large.
    Verified::<Ticket>::from_bytes(signed.bytes())
        .map_err(|error| AdminError::usage(format!("--instance: {error}")))?;
    let mut file = TicketFile { ticket: signed.bytes().to_vec(), bearer: None, sealed: None };
    if let Some(bearer) = &bearer {
        match machine {
            Some(keys) => file.sealed = Some(tpm::seal(keys, bearer.expose_seed()).map_err(AdminError::usage)?),
            None => file.bearer = Some(bearer.expose_seed().to_vec()),
        }
    }
    Ok((signed, Zeroizing::new(codec::encode(&file))))
}

/// Maximum size of a join file, in bytes.
pub const JOIN_FILE_BYTES: usize = 128 * 1024;

/// Returns what a machine needs to create its own keys in a keyring.
pub fn own_keys(tenant: &PartialState, keyring: KeyringId) -> Result<OwnKeys, AdminError> {
    let root =
        tenant.keyrings().get(&keyring).and_then(|known| tenant.roots().get(&known.root)).filter(|root| root.live);
    let root_public = root.and_then(hash_of).ok_or_else(|| AdminError::no_root(tenant.name()))?;
    Ok(OwnKeys { keyring, path: keyring_path(tenant, &keyring), root_public })
}
