//! Invitations to a mesh, for users who did not found it.
//!
//! The file contains no secret. It consists of the mesh's genesis, whose hash is the mesh's id, and the doors of nodes
//! with their keys. The receiver verifies the genesis. If a node answers, the receiver keeps only nodes that the mesh's
//! signed document names.

use std::path::Path;

use data_encoding::BASE64URL_NOPAD;
use keymesh_admin::error::AdminError;
use keymesh_admin::generated;
use keymesh_admin::session::connect;
use keymesh_admin::session::context::ContextNode;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::{count, list_words, path_text};
use keymesh_admin::text::view::{Detail, View};
use keymesh_mesh::state::MeshState;
use keymesh_wire::body::{Body, MeshGenesis, Person};
use keymesh_wire::carried::CarriedText;
use keymesh_wire::ids::{MeshId, PrincipalId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use serde::{Deserialize, Serialize};

use crate::output::Output;

/// The file that tells new nodes and founders where the mesh is.
pub(crate) const INVITATION: &str = "mesh.invitation";
/// The version of the file format.
const VERSION: u32 = 1;
/// Maximum size of the file, enough for the nodes of the largest mesh.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// What the file has to be, for errors.
const EXPECTED: &str = "an invitation to a mesh, as `keymesh context invite` writes it";

#[derive(Debug, Serialize, Deserialize)]
struct File {
    /// The version of the file format. The name of the field identifies the file.
    keymesh_invitation: u32,
    /// For readers of the file; the genesis determines the id.
    mesh: MeshId,
    /// The envelope of the mesh's genesis, base64url.
    genesis: String,
    nodes: Vec<ContextNode>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    invitee: Option<Invitee>,
    /// The name of the tenant that `keymesh setup` builds, so that `keymesh join` waits for its proposals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    setup: Option<String>,
}

/// The colleague whom `keymesh invite` names. This only saves typing, and grants nothing.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Invitee {
    pub name: String,
    pub tenant: Option<TenantId>,
    pub roles: Vec<String>,
}

/// An invitation whose genesis was verified.
#[derive(Debug)]
pub(crate) struct Invitation {
    pub mesh: MeshId,
    /// Its genesis.
    pub genesis: MeshGenesis,
    /// The doors of its nodes.
    pub nodes: Vec<ContextNode>,
    /// The genesis as it was signed.
    pub statement: CheckedStatement,
    pub invitee: Option<Invitee>,
    /// The name of the tenant that `keymesh setup` builds.
    pub setup: Option<String>,
}

/// The result of `keymesh context invite`.
#[derive(Debug, Serialize)]
struct WrittenInvitation {
    /// The file that was written.
    invitation: String,
    mesh: MeshId,
    nodes: Vec<ContextNode>,
    /// The mesh's name.
    #[serde(skip)]
    name: String,
    /// The new name of a different file that was there before.
    #[serde(skip)]
    previous: Option<String>,
}

impl Render for WrittenInvitation {
    fn text(&self, _: &View) -> String {
        let Self { invitation, mesh, name, .. } = self;
        let nodes = count(self.nodes.len(), "node");
        let mut lines = vec![
            format!("{invitation} is an invitation to mesh {name} ({mesh}) with {nodes}. It contains no secret"),
            format!("Next, the invited user runs: keymesh context set --invitation {invitation} --key KEYFILE"),
            "Send the mesh's id separately, so that the user can compare it".to_owned(),
        ];
        lines.extend(self.previous.iter().map(|kept| format!("The previous file is now {kept}")));
        lines.join("\n")
    }
}

/// Writes an invitation to the mesh in the context.
pub fn write(env: &Env, out: &Path, invitee: Option<Invitee>) -> Result<Output, AdminError> {
    write_file(env, out, invitee, None)
}

/// Writes the invitation with which the other founders approve the set-up of this tenant.
pub(crate) fn write_for_setup(env: &Env, tenant: &str) -> Result<(), AdminError> {
    write_file(env, Path::new(INVITATION), None, Some(tenant.to_owned())).map(drop)
}

fn write_file(env: &Env, out: &Path, invitee: Option<Invitee>, setup: Option<String>) -> Result<Output, AdminError> {
    let held = env.mesh_document()?;
    let mut nodes = env.context.nodes.clone();
    let expected = connect::expected_nodes(&held.document);
    nodes.retain(|node| expected.iter().any(|card| card.node == node.node));
    for card in expected {
        if !nodes.iter().any(|node| node.node == card.node)
            && let Some(door) = env.addresses.doors(card).first()
        {
            nodes.push(ContextNode { name: card.name.clone(), node: card.node, door: *door });
        }
    }
    let genesis = held.document.graph().entries().first().map(|entry| entry.statement.bytes()).unwrap_or_default();
    let mesh = env.mesh()?;
    let file =
        File { keymesh_invitation: VERSION, mesh, genesis: BASE64URL_NOPAD.encode(genesis), nodes, invitee, setup };
    let json = format!("{}\n", serde_json::to_string_pretty(&file).unwrap_or_default());
    let kept = generated::write(out, &json).map_err(|source| AdminError::file(out, "write", source))?;
    let report = WrittenInvitation {
        invitation: path_text(out),
        mesh,
        nodes: file.nodes,
        name: held.mesh().name.clone(),
        previous: kept.as_deref().map(path_text),
    };
    Ok(Output::of(&report, Detail::Summary))
}

/// Returns true if a file is an invitation or a part of one, and not a genesis, whose base64 has no braces.
pub(crate) fn resembles(path: &Path) -> bool {
    CarriedText::read(path, MAX_BYTES).is_ok_and(|text| text.expose_str().contains(['{', '}']))
}

/// Reads an invitation and verifies its genesis.
pub fn read(path: &Path) -> Result<Invitation, AdminError> {
    parse(path, &CarriedText::read(path, MAX_BYTES).map_err(|error| AdminError::unreadable(error, EXPECTED))?)
}

fn parse(path: &Path, text: &CarriedText) -> Result<Invitation, AdminError> {
    let wrong = |what: String| AdminError::content(path, EXPECTED, what);
    if text.expose_str().contains("\"keymesh_join\"") {
        return Err(wrong("it is for a machine; run `keymesh-agent join` there".into()));
    }
    let file: File = text.json().map_err(|damage| wrong(damage.to_string()))?;
    if file.keymesh_invitation != VERSION {
        let found = file.keymesh_invitation;
        return Err(wrong(format!("version {found}, but this program supports version {VERSION}")));
    }
    let damaged = |why: String| wrong(format!("`genesis` is shortened or damaged ({why}); copy the whole file again"));
    let genesis = BASE64URL_NOPAD.decode(file.genesis.as_bytes()).map_err(|_| damaged("not base64url".into()))?;
    let genesis = CheckedStatement::from_bytes(&genesis).map_err(|error| damaged(error.to_string()))?;
    if MeshId::from(genesis.id()) != file.mesh {
        return Err(wrong(format!("its genesis belongs to {}, not to {}", MeshId::from(genesis.id()), file.mesh)));
    }
    match genesis.body() {
        Some(Body::MeshGenesis(body)) => {
            let File { mesh, nodes, invitee, setup, .. } = file;
            Ok(Invitation { mesh, genesis: body.clone(), nodes, statement: genesis.clone(), invitee, setup })
        }
        Some(_) | None => Err(wrong("its genesis is not that of a mesh".into())),
    }
}

impl Invitation {
    /// Returns notes for the invited user: what to compare, and whether the key belongs to an operator.
    pub(crate) fn notes(&self, mesh: Option<&MeshState>, key: Option<PrincipalId>) -> Vec<String> {
        let founders: Vec<String> = self.genesis.founders.iter().map(|founder| founder.name.clone()).collect();
        let mut notes = vec![format!(
            "NOTE: this is mesh {}, founded by {}; compare its id with the one that you received separately",
            self.genesis.name,
            list_words(&founders)
        )];
        let is_operator = |key: &PrincipalId| match mesh {
            Some(mesh) => mesh.admins.contains_key(key),
            None => self.genesis.founders.iter().any(|Person { principal, .. }| principal == key),
        };
        notes.extend(key.filter(|key| !is_operator(key)).map(|key| {
            format!(
                "NOTE: {key} is not an operator of this mesh, which admins of tenants do not need to be; an operator can \
                 add it: keymesh admin add NAME={key} --mesh"
            )
        }));
        notes
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::Nonce;
    use keymesh_wire::secret::Secret32;
    use keymesh_wire::sign::Identity;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::testing::golden::assert_matches;

    fn file() -> (File, PrincipalId) {
        let ann = Identity::from_seed(Secret32::build(|out| out.fill(1)));
        let genesis = MeshGenesis {
            name: "demo".into(),
            founders: vec![Person { principal: ann.principal(), name: "ann".into() }],
            endorsements: 1,
            salt: Nonce::from_bytes([0; 16]),
        };
        let genesis =
            CheckedStatement::sign(&Body::MeshGenesis(genesis), None, vec![], WallTime(0), &ann).expect("valid");
        let mesh = MeshId::from(genesis.id());
        let genesis = BASE64URL_NOPAD.encode(genesis.bytes());
        (
            File { keymesh_invitation: VERSION, mesh, genesis, nodes: Vec::new(), invitee: None, setup: None },
            ann.principal(),
        )
    }

    fn read(file: &File) -> Result<Invitation, AdminError> {
        parse(Path::new("demo.json"), &CarriedText::decode(&serde_json::to_vec(file).expect("JSON")).expect("text"))
    }

    #[test]
    fn notes_name_the_founders_and_a_key_that_is_not_an_operators() {
        let (file, ann) = file();
        let invitation = read(&file).expect("valid");
        assert_eq!(invitation.mesh, file.mesh);
        let notes = invitation.notes(None, Some(ann));
        assert!(notes.len() == 1 && notes[0].contains("demo") && notes[0].contains("ann"), "{notes:?}");
        let other = PrincipalId::from_bytes([9; 32]);
        let notes = invitation.notes(None, Some(other));
        assert!(notes[1].contains(&format!("keymesh admin add NAME={other} --mesh")), "{notes:?}");
    }

    #[test]
    fn a_written_invitation() {
        let node = keymesh_wire::ids::NodeId::from_bytes([1; 32]);
        let report = WrittenInvitation {
            invitation: "demo.json".into(),
            mesh: MeshId::from_bytes([1; 32]),
            nodes: vec![ContextNode { name: "n1".into(), node, door: ([10, 0, 0, 1], 7401).into() }],
            name: "demo".into(),
            previous: Some("demo.json.1".into()),
        };
        assert_matches("context-invite", &report);
    }

    #[test]
    fn a_genesis_of_another_mesh_is_refused() {
        let (mut file, _) = file();
        let genesis_mesh = std::mem::replace(&mut file.mesh, MeshId::from_bytes([9; 32]));
        let error = read(&file).expect_err("refused").to_string();
        assert!(error.contains(&genesis_mesh.to_string()), "{error}");
        file.genesis.truncate(20);
        assert!(read(&file).is_err());
    }
}
