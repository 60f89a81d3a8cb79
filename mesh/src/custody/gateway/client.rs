//! Whether a gateway may use a key for one of its clients: the client's registration, and its proof of identity.

use keymesh_wire::body::{ClientOperation, Credential, NewClient};
use keymesh_wire::envelope::{EnvelopeError, Verified};
use keymesh_wire::gateway::{
    ClientConsent, ClientSession, GatewayRequest, GatewayTask, INDEX_KEY, LoginRefusal, TangMachine, TaskConsent,
};
use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::WallTime;
use subtle::ConstantTimeEq;

use crate::state::TenantState;
use crate::state::tenant::{Client, Key};

/// The reason why a gateway may not use a key for a client, for the audit log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ClientRefusal {
    #[error("no such key")]
    NoKey,
    #[error("the key's keyring has no such client")]
    NoClient,
    #[error("the client's registration has ended")]
    RegistrationEnded,
    #[error("the machine is not a gateway of the client")]
    OtherGateway,
    #[error("the client may not use this key")]
    OtherKey,
    #[error("the client may not use keys in this way")]
    OtherOperation,
    #[error("the client's machine is revoked")]
    MachineRevoked,
    #[error("the client's credential was replaced")]
    CredentialReplaced,
    #[error("the token is not one of the client")]
    WrongToken,
    #[error("the client did not sign the request")]
    Unsigned,
    #[error("the client's session: {0}")]
    InvalidSession(EnvelopeError),
    #[error("the client's session: {0}")]
    Login(LoginRefusal),
    #[error("the session is signed with another secret than the client's")]
    WrongSecret,
    #[error("the session belongs to another client")]
    OtherSession,
    #[error("the client's session has ended")]
    SessionEnded,
    #[error("the client's consent: {0}")]
    InvalidConsent(EnvelopeError),
    #[error("the client consented to another request")]
    OtherRequest,
}

impl ClientRefusal {
    pub(super) fn cause(&self) -> Reason {
        match self {
            Self::NoKey => Reason::NoKey,
            Self::NoClient | Self::RegistrationEnded | Self::OtherGateway => Reason::NoClient,
            Self::OtherKey | Self::OtherOperation => Reason::ClientNotPermitted,
            Self::MachineRevoked => Reason::ClientMachineRevoked,
            Self::CredentialReplaced
            | Self::WrongToken
            | Self::Unsigned
            | Self::InvalidSession(_)
            | Self::Login(_)
            | Self::WrongSecret
            | Self::OtherSession
            | Self::SessionEnded
            | Self::InvalidConsent(_)
            | Self::OtherRequest => Reason::ClientUnproven,
        }
    }
}

/// A gateway's use of a key for a client.
#[derive(Debug)]
pub(super) struct ClientUse {
    agent: PrincipalId,
    key: KeyId,
    client: String,
    operations: &'static [ClientOperation],
    /// True if the key itself is opened.
    is_opened: bool,
    /// The machine that uses Tang.
    machine: Option<String>,
    /// The credential that the client proved, if custodians verify it.
    credential: Option<Credential>,
    /// The session of a client that logged in with an issuer's token.
    login: Option<Box<ClientSession>>,
}

impl ClientUse {
    pub(super) fn new(request: &GatewayRequest) -> Self {
        Self {
            agent: request.agent,
            key: request.key,
            client: request.client.clone(),
            operations: request.task.operations(),
            is_opened: matches!(request.task, GatewayTask::Open(_)),
            machine: tang_machine(&request.task).map(|machine| machine.name.clone()),
            credential: None,
            login: None,
        }
    }

    /// Returns the client if it is registered for this use.
    pub(super) fn client<'s>(&self, state: &'s TenantState, now: WallTime) -> Result<&'s Client, ClientRefusal> {
        let key = state.key(&self.key).ok_or(ClientRefusal::NoKey)?;
        let client = state.client(&key.keyring, &self.client).ok_or(ClientRefusal::NoClient)?;
        let NewClient { credentials, gateways, keys, operations, until, .. } = &client.new;
        let is_index = self.opens_index(&key);
        if until.is_some_and(|until| until <= now) {
            return Err(ClientRefusal::RegistrationEnded);
        }
        if !gateways.contains(&self.agent) {
            return Err(ClientRefusal::OtherGateway);
        }
        if !is_index && !keys.is_empty() && !keys.contains(&self.key) {
            return Err(ClientRefusal::OtherKey);
        }
        if !is_index && !self.operations.iter().any(|operation| operations.contains(operation)) {
            return Err(ClientRefusal::OtherOperation);
        }
        if self.machine.as_ref().is_some_and(|machine| client.revoked_machines.contains(machine)) {
            return Err(ClientRefusal::MachineRevoked);
        }
        if self.credential.as_ref().is_some_and(|credential| !credentials.contains(credential)) {
            return Err(ClientRefusal::CredentialReplaced);
        }
        if let Some(session) = &self.login {
            let rule = client.new.login().ok_or(ClientRefusal::CredentialReplaced)?;
            state.login_terms(rule, gateways).accept(rule, session, now).map_err(ClientRefusal::Login)?;
        }
        Ok(client)
    }

    /// Like [`ClientUse::client`], after verifying the client's proof of identity. Custodians verify secrets and tokens;
    /// for other credentials, they rely on the gateway.
    pub(super) fn prove<'s>(
        &mut self,
        state: &'s TenantState,
        request: &GatewayRequest,
        now: WallTime,
    ) -> Result<&'s Client, ClientRefusal> {
        let client = self.client(state, now)?;
        let opens_index = state.key(&self.key).is_some_and(|key| self.opens_index(&key));
        if let Some(machine) = tang_machine(&request.task) {
            let token = token_of(&client.new, &machine.token).ok_or(ClientRefusal::WrongToken)?;
            self.credential = Some(token);
        } else if !opens_index && client.new.credentials.iter().any(|known| matches!(known, Credential::Secret(_))) {
            let credential = Credential::Secret(session_of(&client.new, request, now)?.credential);
            if !client.new.credentials.contains(&credential) {
                return Err(ClientRefusal::WrongSecret);
            }
            self.credential = Some(credential);
        } else if !opens_index && client.new.login().is_some() {
            self.login = Some(Box::new(session_of(&client.new, request, now)?));
            return self.client(state, now);
        }
        Ok(client)
    }

    /// Returns the claim `sub` of the token with which the client logged in, according to a gateway.
    pub(super) fn subject(&self) -> Option<&str> {
        Some(&self.login.as_ref()?.login.as_ref()?.subject)
    }

    /// Returns true if the gateway opens the key named [`INDEX_KEY`], which has no other name. Only admins can rename a
    /// key, but gateways can create one of theirs a second time, which adds a name.
    fn opens_index(&self, key: &Key) -> bool {
        self.is_opened && matches!(&*key.names, [only] if only == INDEX_KEY)
    }
}

fn tang_machine(task: &GatewayTask) -> Option<&TangMachine> {
    match task {
        GatewayTask::Advertise(machine) | GatewayTask::Exchange(machine, _) => Some(machine),
        GatewayTask::Open(_) | GatewayTask::Unseal(_) | GatewayTask::Derive(_) => None,
    }
}

/// Returns the client's credential with this token. The time does not depend on how much of a token is right.
fn token_of(client: &NewClient, token: &[u8]) -> Option<Credential> {
    let given = BlobHash::of(token);
    let mut found = None;
    for credential in &client.credentials {
        if let Credential::Token(known) = credential
            && bool::from(known.as_bytes().ct_eq(given.as_bytes()))
        {
            found = Some(credential.clone());
        }
    }
    found
}

/// Returns the session that consents to exactly this request. The caller checks who certified it.
fn session_of(client: &NewClient, request: &GatewayRequest, now: WallTime) -> Result<ClientSession, ClientRefusal> {
    let proof = request.proof.as_ref().ok_or(ClientRefusal::Unsigned)?;
    let session = Verified::<ClientSession>::from_bytes(&proof.session).map_err(ClientRefusal::InvalidSession)?;
    let of = (&session.tenant, &session.keyring, session.client.as_str());
    if of != (&request.tenant, &client.keyring, client.name.as_str()) {
        return Err(ClientRefusal::OtherSession);
    }
    if session.until <= now {
        return Err(ClientRefusal::SessionEnded);
    }
    let is_given = match Verified::<TaskConsent>::from_bytes(&proof.consent) {
        Ok(consent) => *consent == TaskConsent::new(session.session, request),
        // Below level 6, gateways do not name the task.
        Err(_) => {
            let consent =
                Verified::<ClientConsent>::from_bytes(&proof.consent).map_err(ClientRefusal::InvalidConsent)?;
            let ClientConsent { session: signer, request: id, key, recipient } = &*consent;
            (signer, id, key, recipient) == (&session.session, &request.request, &request.key, &request.recipient)
        }
    };
    if is_given { Ok(session.into_payload()) } else { Err(ClientRefusal::OtherRequest) }
}
