//! Invites: the files with which nodes ask to be admitted.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use keymesh_wire::body::{NO_ADDRESS, NodeCard};
use keymesh_wire::carried::CarriedText;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::MeshId;
use keymesh_wire::invite::Invite;
use keymesh_wire::secret::{Secret32, SecretBytes};
use serde::{Deserialize, Serialize};

use crate::error::AdminError;
use crate::session::connect;
use crate::session::env::{Door, Env};

/// Time that a node which was just started has until its door answers.
pub const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of an invite file. An invite takes 2 KiB, and a much longer file is something else.
pub const INVITE_BYTES: usize = 256 * 1024;

/// The format of an invite file: readable fields, and the signed envelope, which alone counts.
#[derive(Serialize, Deserialize)]
pub struct InviteFile {
    pub mesh: MeshId,
    pub card: NodeCard,
    /// The envelope of an [`Invite`], base64url.
    pub signed: String,
    /// The secret with which an operator proves the history of the mesh to the node, base64url. Earlier versions write
    /// none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The door on the node's own network, if the node accepts no connections from elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub door: Option<SocketAddr>,
}

/// A node that operators can admit.
#[derive(Debug)]
pub struct Invited {
    /// The card that the node signed.
    pub card: NodeCard,
    /// The secret in the node's invite.
    pub secret: Option<Secret32>,
    /// The addresses at which operators may reach it.
    pub doors: Vec<Door>,
}

/// Reads an invite. The readable card in the file has to be the one that the node signed.
pub fn read_invite(path: &Path, mesh: MeshId) -> Result<Invited, AdminError> {
    let expected = "a node's invite";
    let wrong = |what: String| AdminError::content(path, expected, what);
    let text = CarriedText::read(path, INVITE_BYTES).map_err(|error| match error.is_missing() {
        // A node that was set up again from a few files has none.
        true => AdminError::file(path, "read", io::Error::new(ErrorKind::NotFound, "the file does not exist"))
            .hint("if the node has none, write it there: keymesh node invite --config node.toml --out invite.json"),
        false => AdminError::unreadable(error, expected),
    })?;
    let file: InviteFile = text.json().map_err(|damage| wrong(damage.to_string()))?;
    let damaged = |why: String| wrong(format!("`signed` is shortened or damaged ({why}); copy the whole file again"));
    let signed = BASE64URL_NOPAD.decode(file.signed.as_bytes()).map_err(|_| damaged("not base64url".into()))?;
    let invite = Verified::<Invite>::from_bytes(&signed).map_err(|error| damaged(error.to_string()))?.into_payload();
    if invite.card != file.card || invite.mesh != file.mesh {
        return Err(wrong("it differs from what the node signed; do not admit this node".into()));
    }
    if invite.mesh != mesh {
        return Err(wrong(format!("the node was set up for {}, but this is {mesh}", invite.mesh)));
    }
    let secret = file.secret.map(|text| {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).ok().map(SecretBytes::from_vec);
        bytes.and_then(|bytes| Secret32::from_secret_bytes(&bytes)).ok_or_else(|| wrong("`secret` is damaged".into()))
    });
    let card = invite.card;
    let inside = file.door.map(|address| Door { address, node: Some(card.node), name: card.name.clone() });
    let doors = connect::doors_of(&card).chain(inside).collect();
    Ok(Invited { card, secret: secret.transpose()?, doors })
}

/// Waits briefly for doors that refuse connections, because operators often admit nodes right after starting them. A
/// node that stays down learns of its admission later, from the others.
pub(crate) fn wait_for_start(env: &Env, doors: &[Door]) {
    let until = env.platform.instant() + START_TIMEOUT;
    let refuses = |door: &Door| {
        let connected = env.platform.connect(door.address, until);
        connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    };
    while doors.iter().any(refuses) && env.platform.instant() < until {
        env.platform.sleep(Duration::from_millis(100));
    }
}

/// Refuses invites of two nodes with the same name or address.
pub(crate) fn ensure_distinct(cards: &[NodeCard]) -> Result<(), AdminError> {
    for (place, card) in cards.iter().enumerate() {
        for other in cards[..place].iter().filter(|other| other.node != card.node) {
            if other.name == card.name {
                let (first, second) = (other.node, card.node);
                return Err(AdminError::usage(format!(
                    "two of the nodes are called {}: {first} and {second}",
                    card.name
                ))
                .hint("set up one of them with another name"));
            }
            let shared = other
                .door
                .iter()
                .chain(&other.mesh)
                .filter(|address| **address != NO_ADDRESS)
                .find(|address| card.door.contains(address) || card.mesh.contains(address));
            if let Some(address) = shared {
                return Err(AdminError::usage(format!("{} and {} both advertise {address}", other.name, card.name))
                    .hint("set up one of them again with its own addresses"));
            }
        }
    }
    Ok(())
}
