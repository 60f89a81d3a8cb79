//! Sends every kind of file that users carry through every kind of damage.

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use data_encoding::{BASE64, BASE64_MIME, BASE64URL_NOPAD, HEXLOWER};
use keymesh_admin::mesh::read_genesis;
use keymesh_admin::node::invite::read_invite;
use keymesh_admin::session::{hardware_key, holder_exchange, signer};
use keymesh_client::holder::{HolderCard, HolderSecret};
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::pins::Pins;
use keymesh_client::system::randomness;
use keymesh_mesh::recovery::{AnswerPart, HolderAnswer};
use keymesh_wire::body::{Body, MeshGenesis, NodeCard, Person};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{BlobHash, MeshId, Nonce, TenantId};
use keymesh_wire::invite::Invite;
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::TicketFile;
use keymesh_wire::time::WallTime;
use keymesh_wire::{certificates, codec};
use serde_json::json;

use crate::commands::context::invitation;
use crate::input::{holder, key_material};

fn prefixed(text: &str, prefix: &str) -> String {
    text.lines().map(|line| [prefix, line, "\n"].concat()).collect()
}

fn as_json(text: &str) -> String {
    format!("{}\n", json!(text))
}

/// Returns the forms of a text that lose nothing.
fn wrappings(text: &str) -> Vec<String> {
    vec![
        prefixed(text, "    "),
        prefixed(text, "\u{a0}\u{a0}"),
        prefixed(text, "> "),
        format!("\u{feff}\n{}", prefixed(text, ">> > ").replace('\n', " \r\n")),
        format!("```text\n{text}\n```\n"),
        format!("```{}```\n", text.trim_end()),
        format!("'{text}'\n"),
        as_json(text),
        as_json(&as_json(text)),
        prefixed(&format!("```\n{}```", as_json(text)), "> "),
    ]
}

/// Returns the forms of an ASCII text that may have lost something.
fn losses(text: &str) -> Vec<String> {
    let wrapped = |width: usize| {
        let lines: Vec<&[u8]> = text.lines().flat_map(|line| line.as_bytes().chunks(width)).collect();
        String::from_utf8(lines.join(&b'\n')).expect("ASCII")
    };
    let (front, back) = (&text[..text.len() / 2 - 10], &text[text.len() / 2 + 10..]);
    let mut forms = vec![
        wrapped(40),
        wrapped(76),
        text.replace(' ', "\n"),
        text.replace('\n', " "),
        text.replace('"', "\u{201d}"),
        format!("{front}…{back}"),
        format!("{front}[...]{back}"),
        back.to_owned(),
        format!("Here it is:\n{text}"),
        format!("{text}\n-- \nSent from a phone\n"),
    ];
    forms.extend((0..text.len()).step_by(7).map(|end| text[..end].to_owned()));
    forms
}

/// Checks that a reader gives the result of the clean file, or after a loss an error that quotes nothing of the file.
#[track_caller]
fn check<T: Debug, E: Display>(clean: &str, reader: impl Fn(&Path) -> Result<T, E>) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("file");
    let read = |text: &str| {
        fs::write(&path, text).expect("written");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("changed");
        reader(&path).map(|result| format!("{result:?}")).map_err(|error| error.to_string())
    };
    let expected = read(clean).expect("the clean file");
    for text in wrappings(clean) {
        assert_eq!(read(&text).as_ref(), Ok(&expected), "{text}");
    }
    let lines = clean.lines().filter(|line| !line.starts_with("-----"));
    let pieces: BTreeSet<&[u8]> = lines.flat_map(|line| line.as_bytes().windows(20)).collect();
    for text in losses(clean) {
        match read(&text) {
            Ok(result) => assert_eq!(result, expected, "{text}"),
            Err(error) => assert!(!error.as_bytes().windows(20).any(|piece| pieces.contains(piece)), "{error}"),
        }
    }
}

fn identity() -> Identity {
    Identity::from_seed(Secret32::build(|out| out.fill(1)))
}

#[test]
fn files_of_meshes_and_nodes() {
    let ann = identity();
    let genesis = MeshGenesis {
        name: "demo".into(),
        founders: vec![Person { principal: ann.principal(), name: "ann".into() }],
        endorsements: 1,
        salt: Nonce::from_bytes([0; 16]),
    };
    let genesis = CheckedStatement::sign(&Body::MeshGenesis(genesis), None, vec![], WallTime(0), &ann).expect("valid");
    let mesh = MeshId::from(genesis.id());
    let text = BASE64_MIME.encode(genesis.bytes()).replace('\r', "");
    check(&text, |path| read_genesis(path).map(|genesis| (genesis.id(), invitation::resembles(path))));

    let genesis = BASE64URL_NOPAD.encode(genesis.bytes());
    let file = json!({ "keymesh_invitation": 1, "mesh": mesh, "genesis": genesis, "nodes": [] });
    check(&format!("{file:#}\n"), |path| invitation::read(path).map(|read| (read.mesh, invitation::resembles(path))));

    let card = NodeCard {
        node: ann.principal(),
        sealing: *ann.sealing().public().as_bytes(),
        name: "n1".into(),
        zone: "aws/eu-west-1a".into(),
        provider: "aws".into(),
        mesh: vec!["10.0.0.1:7400".into()],
        door: vec!["10.0.0.1:7401".into()],
    };
    let signed = Verified::sign(Invite { suite: Suite::V1, mesh, card: card.clone() }, &ann);
    let (signed, secret) = (BASE64URL_NOPAD.encode(signed.bytes()), BASE64URL_NOPAD.encode(&[7; 32]));
    let file = json!({ "mesh": mesh, "card": card, "signed": signed, "secret": secret });
    check(&format!("{file:#}\n"), |path| {
        read_invite(path, mesh).map(|read| (read.card, read.secret.map(|secret| *secret.expose_secret())))
    });
}

#[test]
fn files_of_machines() {
    let ticket = TicketFile { ticket: vec![1; 90], bearer: Some(vec![4; 32]), sealed: None };
    check(&BASE64.encode(&codec::encode(&ticket)), |path| {
        TicketFile::read(fs::read(path).expect("a file")).map(|read| codec::encode(&read))
    });
    let pins = json!({
        "keymesh_pins": 1, "tenant": TenantId::from_bytes([2; 32]), "written": WallTime(1_790_000_000_000),
        "roots": [], "lessees": [], "leased_keys": [], "quorum_keys": []
    });
    check(&format!("{pins:#}\n"), Pins::read);
}

#[test]
fn files_of_recovery_holders() {
    let secret = HolderSecret::generate(&mut randomness());
    check(secret.to_text().expose_str().expect("text"), |path| {
        holder::read_secret(Some(path)).map(|read| read.to_text().expose_secret().to_vec())
    });
    let sealing = *secret.sealing().public().as_bytes();
    let card = HolderCard { name: "ann".into(), sealing, shares: vec![5; 300], hybrid: None };
    check(&json!(card).to_string(), holder_exchange::read_card);
    let parts = vec![AnswerPart::Partial(vec![6; 300])];
    let answer = HolderAnswer { request: BlobHash::of(b"request"), holder: 1, parts, sets: None };
    check(&json!(answer).to_string(), |path| holder_exchange::read_answers(&[path.to_owned()]));
}

#[test]
fn keys_and_certificates() {
    check(keyfile::encode(KeyKind::Person, &identity()).expose_str().expect("text"), signer::whose);
    let passphrase = SecretBytes::from_string("correct horse".to_owned());
    let (private, public) = signer::protect(&identity(), "ann", &passphrase).expect("protected");
    check(private.expose_str().expect("text"), signer::whose);
    check(&public, signer::whose);
    check(&format!("{}\n", HEXLOWER.encode(&[0xc3; 32])), |path| {
        key_material::read(path, None).map(|key| key.expose_secret().to_vec())
    });

    let made = rcgen::generate_simple_self_signed(["a.example".to_owned()]).expect("a certificate");
    check(&made.cert.pem(), |path| certificates::read(&fs::read(path).expect("a file")));
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    check(&key.public_key_pem(), |path| hardware_key::read(path).map(|key| key.to_bytes()));
}
