//! Keys on hardware tokens and with passphrases. Software stands in for the tokens: an SSH agent that counts its signatures, and a
//! plug-in for `age`.

use std::fs::{self, Permissions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use data_encoding::BASE64;
use keymesh_admin::session::connect;
use keymesh_admin::session::context::Context;
use keymesh_admin::{Env, Options};
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::platform::System;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::tool::Tool;
use keymesh_testnet::{clock, manual, packages};
use keymesh_wire::entries::TenantOverview;
use keymesh_wire::envelope::Signable as _;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{DocumentId, PrincipalId, TenantId};
use keymesh_wire::request::SessionProof;
use keymesh_wire::sign::{Identity, SIGNATURE_BYTES, Signer, SigningError};
use keymesh_wire::time::Millis;

use super::everyday::{Fixture, text};

/// The admin's key, as on a token.
#[derive(Debug)]
struct Token {
    key: Identity,
    sessions: AtomicUsize,
    statements: AtomicUsize,
}

impl Signer for Token {
    fn principal(&self) -> PrincipalId {
        self.key.principal()
    }

    fn signature(&self, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], SigningError> {
        let is_session = memchr::memmem::find(message, SessionProof::DOMAIN.as_bytes()).is_some();
        (if is_session { &self.sessions } else { &self.statements }).fetch_add(1, Ordering::SeqCst);
        Ok(self.key.sign(message))
    }
}

impl Token {
    /// Returns the numbers of signed sessions and statements since the last call.
    fn count(&self) -> (usize, usize) {
        (self.sessions.swap(0, Ordering::SeqCst), self.statements.swap(0, Ordering::SeqCst))
    }

    /// Signs as an SSH agent at `socket`. Returns the public key as a line.
    fn serve(self: Arc<Self>, socket: &Path) -> String {
        let string = |bytes: &[u8]| [&u32::try_from(bytes.len()).expect("short").to_be_bytes(), bytes].concat();
        let typed = move |bytes: &[u8]| [string(b"ssh-ed25519"), string(bytes)].concat();
        let (public, listener) = (typed(self.principal().as_bytes()), UnixListener::bind(socket).expect("a socket"));
        // The message follows the kind of request, the key and its own length. Flags follow it.
        let start = 1 + string(&public).len() + 4;
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut length = [0; 4];
                stream.read_exact(&mut length).expect("a length");
                let mut request = vec![0; u32::from_be_bytes(length) as usize];
                stream.read_exact(&mut request).expect("a request");
                let signature = self.signature(&request[start..request.len() - 4]).expect("signed");
                stream.write_all(&string(&[vec![14], string(&typed(&signature))].concat())).expect("sent");
            }
        });
        format!("ssh-ed25519 {}\n", BASE64.encode(&public))
    }
}

#[test]
fn tokens_and_passphrases_protect_keys() {
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    fixture.0.set_defaults().expect("a context");
    let key = keyfile::load(&fixture.0.net.key_of("admin"), KeyKind::Person).expect("the admin's key");
    let token = Arc::new(Token { key, sessions: AtomicUsize::default(), statements: AtomicUsize::default() });
    reading_needs_one_signature_for_each_node(&fixture, &token);
    a_pass_gets_no_key_and_works_at_no_other_node(&fixture);
    the_manual_protects_keys_with_age(&fixture);
    a_pass_survives_a_restart_until_it_expires(&fixture, &token);
}

fn reading_needs_one_signature_for_each_node(fixture: &Fixture, token: &Arc<Token>) {
    let (net, socket, public) = (&fixture.0.net, fixture.path("agent"), fixture.path("token.pub"));
    fs::write(&public, token.clone().serve(socket.as_ref())).expect("written");
    let (cli, nodes) = (net.cli().setting("SSH_AUTH_SOCK", &socket).with(["--as", &public]), net.all().len());
    for line in [
        "inbox",
        "status",
        "pending",
        "export",
        "tenant show",
        "root status",
        "key list",
        "machine list",
        "revocation status",
        "audit",
        "who payments/disks/web",
        "person history admin",
    ] {
        fixture.run(&cli, 0, line);
        let (sessions, statements) = token.count();
        assert!((1..=nodes).contains(&sessions) && statements == 0, "{line}: {sessions} and {statements} signatures");
    }
    // This command also polls until the nodes have its statement.
    fixture.run(&cli, 0, "namespace create touched");
    let (sessions, statements) = token.count();
    assert!(sessions <= nodes && statements == 1, "{sessions} and {statements} signatures");
}

fn a_pass_gets_no_key_and_works_at_no_other_node(fixture: &Fixture) {
    let ReadyMesh { net, tenant, instance, leased, .. } = &fixture.0;
    let tenant: TenantId = tenant.id.parse().expect("an id");
    let agent = keyfile::load(&instance.identity, KeyKind::Agent).expect("the agent's key");
    let client = |node: usize| net.nodes[node].client().expect("a connection");
    let pass = client(0).open_session(&agent, tenant).expect("a session").take_pass().expect("a pass");
    let mut resumed = client(0).resume_session(&pass, tenant).expect("a session");
    assert_eq!(resumed.release(*leased, None).expect_err("refused").code(), Some(Code::SessionRequired));
    assert!(resumed.take_pass().is_none());
    assert!(client(1).resume_session(&pass, tenant).is_err());
}

/// Reads as a command does that polls for a long time.
fn a_pass_survives_a_restart_until_it_expires(fixture: &Fixture, token: &Arc<Token>) {
    let (net, tenant) = (&fixture.0.net, fixture.0.tenant.id.parse::<TenantId>().expect("an id"));
    let context = Context::load(fixture.path("context.toml").as_ref()).expect("a context");
    let options = Options { timeout: Millis::seconds(60), ..Options::default() };
    let env = Env::in_memory(System::shared(), context, options, token.clone());
    let door = env.doors().into_iter().find(|door| door.address == net.nodes[0].door()).expect("the first node");
    let path = format!("/v1/documents/{}/frame", DocumentId::from(tenant));
    let read = || {
        let session = connect::open_session(&env, &door, env.mesh().expect("a mesh"), &**token, tenant);
        session.and_then(|mut session| session.get_json::<TenantOverview>(&path))
    };
    let signatures_of_parallel_reads = || {
        env.platform.map_all(0..4, |_| read().expect("the overview"));
        token.count().0
    };
    assert_eq!(signatures_of_parallel_reads(), 1);
    net.kill(&[0]);
    net.start(&[0]).expect("it starts");
    assert_eq!(signatures_of_parallel_reads(), 0);
    net.kill(&[0]);
    let later = clock::ahead(Duration::from_secs(9 * 3600)).expect("another clock");
    let later: String = later.iter().map(|(name, value)| format!("{name}='{value}' ")).collect();
    net.start_by(0, &format!("exec env {later} \"$@\"")).expect("it starts");
    assert_eq!(signatures_of_parallel_reads(), 1);
}

fn the_manual_protects_keys_with_age(fixture: &Fixture) {
    // A prompt discards earlier input, so the user waits for each.
    const TYPING: &str = "mkfifo typed
        script -qec 'ssh-agent bash -ex -o pipefail commands.sh' /dev/null 0<> typed | tee screen | while read -rd : text; do
            case $text in *'New passphrase' | *'Repeat the passphrase' | *'Passphrase of '*) ./type > typed ;; esac
        done";
    for (program, package) in [("age", "age"), ("ssh-agent", "openssh-client"), ("script", "bsdutils")] {
        packages::ensure(program, package).expect("the program is here or can be installed");
    }
    let (net, page) = (&fixture.0.net, manual::read("personal-keys.md"));
    let blocks = manual::commands(&page, "Hardware tokens with age");
    let names = ["encrypt_persons_key", "each_morning", "encrypt_holders_key", "answer_request"];
    assert_eq!(blocks.len(), names.len());
    let functions: String = names.iter().zip(blocks).map(|(name, block)| format!("{name}() {{\n{block}}}\n")).collect();

    let folder = net.dir.join("laptop");
    fs::create_dir(&folder).expect("a directory");
    std::os::unix::fs::symlink(&net.binaries.keymesh, folder.join("keymesh")).expect("a link");
    for (name, content) in [
        ("commands.sh", (functions + include_str!("personal_keys.sh")).as_str()),
        ("age-plugin-software", include_str!("age-plugin-software")),
        ("type", "#!/bin/sh\necho correct horse\n"),
    ] {
        fs::write(folder.join(name), content).expect("written");
        fs::set_permissions(folder.join(name), Permissions::from_mode(0o700)).expect("executable");
    }
    let shell = Tool::new("/bin/bash".as_ref(), &net.dir.join("commands.log")).working_in(&folder).looking_in(&folder);
    let answer = shell.within(Duration::from_secs(300)).run(["-o", "pipefail", "-c", TYPING]).expect("it runs");
    assert!(answer.succeeded(), "{}\n{}", text(&answer), fs::read_to_string(folder.join("screen")).unwrap_or_default());
}
