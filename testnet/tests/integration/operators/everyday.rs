//! The everyday commands, on a tenant that already has a launcher and a policy. The quickstart covers a new one.

#[allow(dead_code, reason = "`main` only reads the arguments")]
#[path = "../../../../mesh/admin/examples/add_and_revoke.rs"]
mod example;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::{Arc, Once};

use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::{self, NodeSelection};
use keymesh_admin::session::partial_tenant::{PartialTenant, excerpts};
use keymesh_admin::{AdminError, Env, Options, Unattended};
use keymesh_entries::excerpts::machines::NameQuery;
use keymesh_entries::excerpts::summary::SummaryQuery;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::packages;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{RESPONSE_TIME, TIMEOUT};
use keymesh_testnet::tool::{Answer, Tool};
use keymesh_wire::body::{Body, NewPolicy, Quota, Scope};
use keymesh_wire::error::Code;
use keymesh_wire::ids::DocumentId;
use keymesh_wire::time::Millis;
use serde_json::{Value, json};

const NEEDS_APPROVAL: &str = "permit (principal, action, resource) when { context.approvals >= 1 };\n";

pub(super) struct Fixture(pub(super) ReadyMesh);

impl Fixture {
    pub(super) fn path(&self, name: &str) -> String {
        self.0.net.dir.join(name).display().to_string()
    }

    /// Runs a command that has to end with this status, and waits until all nodes have its changes. Returns its result, or
    /// its error. `@NAME` is a file in the mesh's directory.
    pub(super) fn run(&self, tool: &Tool, status: i32, line: &str) -> Value {
        self.run_among(&self.0.net.all(), tool, status, line)
    }

    /// Like [`Fixture::run`], but waits only for these nodes. A displaced or removed node gets no further statements.
    pub(super) fn run_among(&self, nodes: &[usize], tool: &Tool, status: i32, line: &str) -> Value {
        let word = |word: &str| word.strip_prefix('@').map_or_else(|| word.to_owned(), |name| self.path(name));
        let answer = tool.run(line.split(' ').map(word)).expect("it runs");
        assert_eq!(answer.status, Some(status), "{}", text(&answer));
        self.0.net.wait_equal(nodes, TIMEOUT).expect("all nodes know the same");
        Some(answer.printed().value).filter(|value| !value.is_null()).unwrap_or_else(|| answer.error())
    }

    pub(super) fn admin(&self, status: i32, line: &str) -> Value {
        self.run(self.0.net.cli(), status, line)
    }

    /// Runs a command as the admin, who types answers at a terminal.
    fn typed(&self, status: i32, line: &str, answers: &str) -> String {
        let answer = self.0.net.text_cli_as("admin").at_terminal(200, answers, line.split(' ')).expect("it runs");
        assert_eq!(answer.status, Some(status), "{}", text(&answer));
        self.0.net.wait_equal(&self.0.net.all(), TIMEOUT).expect("all nodes know the same");
        text(&answer)
    }

    /// Returns the agent of a machine without a cloud.
    pub(super) fn agent(&self, machine: &str) -> Tool {
        let config = self.path(&format!("{machine}/agent.toml"));
        Tool::new(&self.0.net.binaries.agent, &self.0.net.dir.join("commands.log")).with([
            "--json",
            "--wait=120",
            "--config",
            &config,
        ])
    }

    /// Returns the command line of a colleague with a computer of their own.
    pub(super) fn colleague(&self, name: &str) -> Tool {
        let context = self.path(&format!("{name}/context.toml"));
        Tool::new(&self.0.net.binaries.keymesh, &self.0.net.dir.join("commands.log")).with([
            "--json",
            RESPONSE_TIME,
            "--context",
            &context,
        ])
    }

    /// Opens the library with the context in this file.
    fn library(&self, context: &str) -> Env {
        let options =
            Options { context: Some(self.path(context).into()), timeout: Millis::seconds(60), ..Options::default() };
        Env::open(options, Arc::new(Unattended)).expect("a context")
    }

    /// Checks that the nodes agree on every excerpt, and that these give the results of the whole document. `line` is a command
    /// that reads them.
    fn compare_with_document(&self, line: &str) {
        let env = self.library("context.toml");
        let read = |mut part: PartialTenant| -> Result<_, AdminError> {
            let names = part.machine_names(&NameQuery { named: "db-".into(), revoked: true })?;
            let machines =
                [part.machine("join:db-1")?, part.machine("join:db-2")?, part.machine(&self.0.instance.subject)?];
            let pending: Vec<_> = part.undecided()?.proposals.into_iter().map(|one| one.pending).collect();
            part.fix_parents(&env.signer()?.principal())?;
            Ok((names, machines, pending, part.policies()?, part.summary(&SummaryQuery::default())?))
        };
        let compared = self.0.net.wait("equal excerpts", TIMEOUT, || {
            let whole = connect::tenant_document(&env, None, NodeSelection::All).expect("the document");
            let whole = read(PartialTenant::of_document(whole)).expect("its excerpts");
            let shown = excerpts::attempt(&env, None, read).transpose().expect("no error");
            Ok(if shown.as_ref() == Some(&whole) { Ok(()) } else { Err(format!("{shown:?} is not {whole:?}")) })
        });
        compared.expect("no command needs the whole document");
        // One node is no quorum, so the command reads its whole document.
        let [shown, whole] = [self.0.net.all(), vec![0]].map(|nodes| {
            let answer = self.0.net.cli_at("admin", &nodes).run(line.split(' ')).expect("it runs");
            let mut value = answer.printed().value;
            // Each node has its own list of waiting machines.
            if let Some(fields) = value.as_object_mut() {
                fields.remove("machines");
                // Only the command with one node lacks logs.
                fields.remove("missing_logs");
            }
            (answer.status, value)
        });
        assert!(!shown.1.is_null() && shown == whole, "{line}: {shown:?} is not {whole:?}");
    }

    /// Invites a colleague, who joins. Returns the command that the colleague sends back, without the program.
    pub(super) fn invite(&self, name: &str, flags: &str) -> String {
        self.admin(0, &format!("invite {name} --out @{name}.invitation{flags}"));
        let joined = self.run(&self.colleague(name), 0, &format!("join @{name}.invitation"));
        joined["answer"].as_str().and_then(|answer| answer.strip_prefix("keymesh ")).expect("a command").to_owned()
    }
}

pub(super) fn text(answer: &Answer) -> String {
    format!("{}\n{}\n{}", answer.command, String::from_utf8_lossy(&answer.stdout), answer.stderr)
}

#[test]
fn an_extended_policy_keeps_a_rule_that_arrives_before_it_is_signed() {
    const FORBID: &str = "forbid (principal, action, resource) when { context.zone == \"mars\" };\n";
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    fixture.0.set_defaults().expect("a context");
    std::fs::write(fixture.path("forbid.cedar"), FORBID).expect("written");
    let (env, other_command, scope) = (fixture.library("context.toml"), Once::new(), Scope::Tenant);
    fixture.0.net.wait_equal(&fixture.0.net.all(), TIMEOUT).expect("all nodes know the same");
    let policy = |part: &PartialTenant| -> String {
        part.tenant().policies().get(&scope).into_iter().flatten().map(|head| head.text.as_str()).collect()
    };
    let changes = excerpts::edit(&env, NodeSelection::All, |mut part| {
        let text = policy(&part) + NEEDS_APPROVAL;
        part.fix_parents(&env.signer()?.principal())?;
        if part.tenant().whole().is_none() {
            other_command.call_once(|| _ = fixture.admin(0, "policy set / --file @forbid.cedar --yes"));
        }
        let mut changes = ChangeSet::on_part(&env, part)?;
        // The overview shows this effect already, so the command searches the whole document for an equal proposal.
        changes.add(&env, &Body::SetQuota(Quota { scope, keys: None }))?;
        changes.add(&env, &Body::SetPolicy(NewPolicy { scope, text }))?;
        Ok(changes)
    });
    let sent = changes.and_then(|changes| changes.send(&env, NodeSelection::All)).expect("it is sent");
    let text = policy(&sent.held);
    assert!(text.contains(FORBID) && text.contains(NEEDS_APPROVAL), "{text}");
}

#[test]
fn everyday_jobs_keep_the_rules_of_the_commands_that_they_call() {
    packages::ensure("cryptsetup", "cryptsetup-bin").expect("cryptsetup is here or can be installed");
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    fixture.0.set_defaults().expect("a context");
    a_new_machine_weakens_no_rule_unasked(&fixture);
    short_names_have_to_be_unambiguous(&fixture);
    a_refused_enrolment_is_explained(&fixture);
    a_revocation_is_explained_and_lifted(&fixture);
    the_example_of_the_library_adds_and_revokes_a_machine(&fixture);
    an_invited_approver_approves_a_machine(&fixture);
    a_colleague_is_offered_a_passphrase_and_types_it_once(&fixture);
    changes_of_rights_are_confirmed_by_name(&fixture);
    a_backup_says_whether_it_was_checked(&fixture);
    a_reinstalled_machine_gets_its_disks_back(&fixture);
    each_command_needs_one_approval(&fixture);
    holders_are_confirmed_before_their_fingerprints_appear(&fixture);
    a_machine_is_revoked_while_its_permit_waits(&fixture);
    a_returning_admin_revives_no_proposal_silently(&fixture);
}

fn a_new_machine_weakens_no_rule_unasked(fixture: &Fixture) {
    let add = "machine add db-1 --key payments/vault/db-1 --out @db-1.join";
    assert_eq!(fixture.admin(2, add)["kind"], "usage", "other launchers could then invent machines");
    fixture.admin(0, "evidence trust --join-tokens");
    assert_eq!(fixture.admin(1, add)["kind"], "policy", "the admins' policy refuses it");
    assert_eq!(fixture.admin(0, "role list")["roles"].as_array().map(Vec::len), Some(1), "no right was granted");
    assert_eq!(
        fixture.admin(2, "machine add db-1 --launcher-key @people/deploy.key --out @db-1.join")["kind"],
        "usage",
        "the key may be another machine's"
    );
    assert_eq!(fixture.admin(2, "machine add db-1 --key db-1 --out @payments.cedar")["kind"], "usage");
    assert_eq!(fixture.admin(0, &format!("{add} --permit"))["effective"], true);
    assert_eq!(fs::metadata(fixture.path("db-1.join")).expect("a file").permissions().mode() & 0o777, 0o600);
    assert_eq!(fixture.admin(1, "why db-1")["because"], "not-enrolled");

    let agent = fixture.agent("db-1");
    fixture.run(&agent, 2, "join @payments.cedar");
    fs::write(fixture.path("used.img"), vec![7; 1 << 20]).expect("written");
    fixture.run(&agent, 1, "join @db-1.join --disk @used.img");
    assert_eq!(fs::read(fixture.path("used.img")).expect("a file"), vec![7; 1 << 20]);
    let joined = fixture.run(&agent, 0, "join @db-1.join --disk @db-1/data.img --size 32M");
    let header = || fs::read(fixture.path("db-1/data.img")).expect("a volume")[168..208].to_vec();
    let uuid = header();
    fixture.run(&agent, 0, "join @db-1.join --disk @db-1/data.img");
    assert_eq!(header(), uuid, "a repetition keeps the volume");
    join_names_the_way_to_keep_a_volume(fixture, &agent);
    let key = joined["key"].as_str().expect("an id");
    for name in ["db-1", &key[..12]] {
        assert_eq!(fixture.run(&agent, 0, &format!("key get {name} --reveal"))["key"], key);
    }
    fixture.run(&agent, 1, &format!("key get {} --class quorum --reveal", fixture.0.quorum));
    assert_eq!(fixture.admin(1, "why")["because"], "policy", "the permit is for one key");
    assert_eq!(fixture.admin(0, "why db-1 db-1")["permitted"], true);
    fixture.compare_with_document("why db-1 vault/web");
    let received = fixture.admin(0, "who db-1");
    assert_eq!(received["instances"].as_array().map(Vec::len), Some(1), "{received}");
    assert_eq!(received["instances"][0]["instance"], "join:db-1");
}

fn short_names_have_to_be_unambiguous(fixture: &Fixture) {
    assert_eq!(fixture.admin(1, "key suspend web")["kind"], "ambiguous");
    assert_eq!(fixture.admin(0, "key show vault/web")["key"], fixture.0.quorum.to_string());
    assert_eq!(fixture.admin(0, "key create vault/payments")["path"], "payments/vault/payments");
    assert_eq!(
        fixture.admin(0, "policy show payments")["policies"].as_array().map(Vec::len),
        Some(1),
        "a whole path wins"
    );
    fixture.admin(0, &format!("key list --tenant {}", &fixture.0.tenant.id[..12]));
    fixture.admin(0, "namespace create payments/dev");
    fixture.admin(0, "namespace quota dev 10");
    fixture.admin(0, "keyring create payments/dev/payments --class quorum");
    fixture.admin(2, "key create payments/misplaced");
    for line in ["namespace create dev/below", "keyring create dev/below --class quorum"] {
        assert_eq!(fixture.admin(1, line)["kind"], "not-found", "a new path begins at the top");
    }

    let script = format!(
        "keymesh() {{ '{}' {RESPONSE_TIME} \"$@\"; }}; source <(keymesh completions bash)
        complete_line() {{ COMP_WORDS=(keymesh \"$@\"); COMP_CWORD=$#; _keymesh keymesh \"${{@: -1}}\"; echo \"${{COMPREPLY[*]}}\"; }}
        complete_line key show payments/d; complete_line revoke d; complete_line node remove ''; complete_line inb",
        fixture.0.net.binaries.keymesh.display()
    );
    let shell =
        Command::new("bash").args(["-c", &script]).env("KEYMESH_CONTEXT", fixture.path("context.toml")).output();
    let offered = String::from_utf8(shell.expect("bash runs").stdout).expect("text");
    assert_eq!(offered.lines().collect::<Vec<_>>(), ["payments/disks/web", "db-1", "n1 n2 n3", "inbox"]);
}

fn a_refused_enrolment_is_explained(fixture: &Fixture) {
    // The machine was installed again, and so has another key.
    fixture.run(&fixture.agent("db-1-again"), 1, "join @db-1.join");
    assert_eq!(fixture.admin(1, "why db-1")["because"], "enrolment-refused");
    fixture.admin(0, "machine add gw-1 --no-key --launcher-key @people/deploy.key --out @gw-1.join");
    fixture.run(&fixture.agent("gw-1"), 2, "join @gw-1.join --disk @gw-1/data.img");
    assert_eq!(
        fixture.run(&fixture.agent("gw-1"), 0, "join @gw-1.join")["enrolment"]["facts"]["launched_by"],
        "deploy"
    );
    assert_eq!(fixture.admin(1, "why gw-1")["because"], "no-request");
    fixture.admin(0, "namespace create lab");
    fixture.admin(0, "keyring create lab/keys --class quorum");
    let taken = fixture.admin(1, "machine add gw-1 --key lab/keys/gw-1 --out @gw-1.join");
    assert_eq!(taken["kind"], "refused", "another launcher's machine gets no key by its name alone");

    fixture.admin(0, "machine add db-2 --key vault/db-2 --permit --out @db-2.join");
    fixture.admin(0, "launcher revoke admin");
    fixture.run(&fixture.agent("db-2"), 1, "join @db-2.join");
    let why = fixture.admin(1, "why db-2");
    assert!(why["because"] == "enrolment-refused" && why["why"].to_string().contains("admin"), "{why}");
    // Its ticket is still out there.
    assert_eq!(fixture.admin(0, "revoke db-2")["subject"], json!({"instance": "join:db-2"}));
    assert_eq!(fixture.admin(1, "why db-2")["because"], "revoked");
    assert_eq!(fixture.admin(1, "machine add db-2 --out @db-2.join")["kind"], "refused");
}

fn a_revocation_is_explained_and_lifted(fixture: &Fixture) {
    let (agent, unlock) = (fixture.agent("db-1"), "volume unlock --test --file @db-1/data.img");
    assert_eq!(fixture.admin(1, "revoke i-0aaaaa")["kind"], "not-found", "scripts need the whole name");
    assert!(fixture.typed(1, "revoke i-0aaaaa", "a test\nno\n").contains(&fixture.0.instance.subject));
    fixture.typed(0, "revoke db-1", "disk stolen\nyes\n");
    fixture.run(&agent, 1, unlock);
    let why = fixture.admin(1, "why db-1");
    assert!(why["because"] == "revoked" && why["why"].to_string().contains("disk stolen"), "{why}");
    fixture.compare_with_document("why db-1 db-1");
    fixture.admin(0, "key suspend db-1");
    assert_eq!(fixture.admin(1, "lift db-1")["kind"], "ambiguous");
    fixture.admin(0, "lift vault/db-1");
    fixture.admin(0, "lift db-1");
    fixture.run(&agent, 0, unlock);
}

fn the_example_of_the_library_adds_and_revokes_a_machine(fixture: &Fixture) {
    fixture.admin(0, "keyring create keys");
    example::add_and_revoke(fixture.path("context.toml").as_ref(), "example-1").expect("the example runs");
    assert!(fixture.admin(0, "revocation status").to_string().contains("join:example-1"));
}

fn a_colleague_is_offered_a_passphrase_and_types_it_once(fixture: &Fixture) {
    // A prompt discards earlier input, so the colleague keeps typing.
    const SCRIPT: &str = r#"cd "$1"; export KEYMESH="$2"; unset SSH_AUTH_SOCK
"$KEYMESH" --context plain/context.toml join gus.invitation | grep 'no passphrase'
printf '#!/bin/sh\necho correct horse\n' > type; chmod +x type
for try in $(seq 300); do ./type && sleep 0.2 || break; done |
    script -qec 'exec "$KEYMESH" --context gus/context.toml join gus.invitation' /dev/null
found='setsid -w "$KEYMESH" --context own.toml init gus --as gus.key'
cd gus
ssh-agent sh -c "$found" 2>&1 | grep 'no terminal to ask'
SSH_ASKPASS=../type SSH_ASKPASS_REQUIRE=force ssh-agent sh -c "ssh-add gus.key && $found""#;
    packages::ensure("ssh-agent", "openssh-client").expect("ssh-agent is here or can be installed");
    let (net, out) = (&fixture.0.net, fixture.path("gus.invitation"));
    for (inviter, is_operator) in [("admin", false), ("founder", true)] {
        let said = net.text_as(inviter, &["invite", "gus", "--out", &out]).expect("an invitation");
        assert_eq!(said.contains("--role operator"), is_operator, "{said}");
    }
    let shell = Tool::new("/bin/sh".as_ref(), &net.dir.join("commands.log")).with(["-exc", SCRIPT, "sh"]);
    let answer = shell.run([&net.dir, &net.binaries.keymesh]).expect("it runs");
    assert!(answer.succeeded(), "{}", text(&answer));
}

fn an_invited_approver_approves_a_machine(fixture: &Fixture) {
    let (lea, answer) = (fixture.colleague("lea"), fixture.invite("lea", " --role approver"));
    fixture.run(&lea, 1, "inbox");
    fixture.admin(0, &answer);
    fs::write(fixture.path("approval.cedar"), NEEDS_APPROVAL).expect("written");
    fixture.admin(0, "policy set payments --file @approval.cedar");
    let ReadyMesh { instance, net, quorum, .. } = &fixture.0;
    let request =
        |seconds| instance.get(net, &net.all(), &quorum.to_string(), "quorum", seconds).expect("the agent runs");
    let waits = net.wait("a request", TIMEOUT, || {
        assert!(!request(3).succeeded(), "the key was released");
        let waiting = fixture.admin(0, "status")["waiting"].clone();
        Ok(if waiting[0]["machines"] == 1 { Ok(()) } else { Err(waiting.to_string()) })
    });
    waits.expect("the status shows the machine");
    let approve = format!("approve {}", instance.subject);
    assert_eq!(fixture.admin(1, &approve)["kind"], "not-entitled", "admins are no approvers");
    assert_eq!(fixture.run(&lea, 0, "inbox")["machines"][0]["path"], "payments/vault/web");
    fixture.admin(0, &format!("role grant deploy={} auditor", fixture.path("people/deploy.key")));
    let refusal = fixture.run(&net.cli_as("deploy"), 1, &approve);
    assert!(
        refusal["kind"] == "refused" && !refusal.to_string().contains("role grant"),
        "no role helps its launcher: {refusal}"
    );
    fixture.run(&lea, 0, &approve);
    fixture.compare_with_document("why db-1 vault/web");
    an_approver_gets_no_excerpts(fixture);
    assert!(request(120).succeeded());
    assert_eq!(fixture.admin(0, "inbox")["machines"], json!([]));
}

fn an_approver_gets_no_excerpts(fixture: &Fixture) {
    let env = fixture.library("lea/context.toml");
    let (tenant, signer) = (env.context.tenant.expect("a tenant"), env.signer().expect("a key"));
    let client = fixture.0.net.nodes[0].client().expect("a connection");
    let (mut session, path) = (client.open_session_by(&*signer, tenant).expect("a session"), DocumentId::from(tenant));
    let path = |route: &str| format!("/v1/documents/{path}/{route}");
    let mut answers: Vec<Result<Value, _>> = ["inbox", "policies", "machines?named=db", "machine?instance=join:db-1"]
        .map(|route| session.get_json(&path(route)))
        .into();
    answers.push(session.post_json(&path("summary"), &SummaryQuery::default()));
    answers.push(session.post_json(&path("presence"), &json!({"statements": []})));
    for answer in answers {
        assert_eq!(answer.expect_err("hidden").code(), Some(Code::Refused));
    }
}

fn changes_of_rights_are_confirmed_by_name(fixture: &Fixture) {
    assert_eq!(fixture.admin(2, "admin add lea")["kind"], "usage", "scripts need the complete id");
    fixture.typed(0, "admin add lea", "yes\n");
    let (lea, answer) = (fixture.colleague("lea"), fixture.invite("carol", ""));
    fixture.run(&lea, 0, &answer);
    assert_eq!(fixture.run(&lea, 0, "inbox")["for_others"][0]["name"], "carol");
    let id = fixture.admin(0, "inbox")["proposals"][0]["statement"].as_str().expect("an id").to_owned();
    for name in ["carol", &id[..12]] {
        assert_eq!(fixture.admin(2, &format!("approve {name}"))["kind"], "usage");
    }
    fixture.compare_with_document("inbox");
    let carol = answer.rsplit('=').next().expect("an id");
    assert!(fixture.typed(1, "approve", "1\nyes\n").contains(carol));
    fixture.run(&fixture.colleague("carol"), 1, "key list");
    fixture.typed(0, "approve", "1\ncarol\n");
    fixture.run(&fixture.colleague("carol"), 0, "key list");

    // She leaves again.
    let leaves = fixture.0.net.cli().run(["revoke", "carol"]).expect("it runs");
    let removal = fixture.run(&lea, 0, "inbox")["proposals"][0].clone();
    assert_eq!(removal["kind"], "remove-admin", "{}", text(&leaves));
    // This change makes a block that has the proposal without its endorsement.
    fixture.run(&lea, 0, &fixture.invite("fred", " --role auditor"));
    let removed = fixture.run(&lea, 0, &format!("approve {}", removal["statement"].as_str().expect("an id")));
    assert_eq!(
        (&removed["endorsed"][0]["effective"], &removed["endorsed"][0]["provisional"]),
        (&json!(true), &Value::Null)
    );
    fixture.run(&fixture.colleague("carol"), 1, "key list");
}

fn a_backup_says_whether_it_was_checked(fixture: &Fixture) {
    let first = fixture.admin(0, "backup --out @first.backup");
    assert_eq!(first["verified"]["complete"], true, "{first}");
    fs::rename(first["holder"]["key_file"].as_str().expect("a new key"), fixture.path("offline")).expect("moved");
    let unchecked = fixture.admin(0, "backup --out @second.backup");
    assert!(unchecked["holder"].is_null() && unchecked["verified"].is_null(), "{unchecked}");
    fixture.admin(0, "backup verify @second.backup --holder @offline");
    assert_eq!(fixture.admin(0, "backup --out @third.backup --holder @offline")["verified"]["complete"], true);
}

fn join_names_the_way_to_keep_a_volume(fixture: &Fixture, agent: &Tool) {
    let (volume, other) = (fs::read(fixture.path("db-1/data.img")).expect("a volume"), fixture.path("other.img"));
    let expect = |advice: &str| {
        let error = fixture.run(agent, 1, "join @db-1.join --disk @other.img")["error"].to_string();
        assert!(error.contains(advice) && !error.contains("--overwrite"), "{error}");
    };
    for damaged in [0..1 << 20, 4096..32 * 1024] {
        let mut bytes = volume.clone();
        bytes[damaged].fill(0);
        fs::write(&other, bytes).expect("written");
        expect("volume header restore");
    }
    fs::write(&other, volume).expect("written");
    let removed = Command::new("cryptsetup").args(["token", "remove", "--token-id=0", &other]).status();
    assert!(removed.expect("it runs").success());
    expect("volume adopt");
}

/// Lea is an admin by now. She replaces an agent that the other admin launched.
fn a_reinstalled_machine_gets_its_disks_back(fixture: &Fixture) {
    let (lea, old, new) = (fixture.colleague("lea"), fixture.agent("mail"), fixture.agent("mail-again"));
    let unlock = "volume unlock --test --file @mail.img";
    for disk in ["mail", "mail-logs"] {
        fixture.admin(0, &format!("machine add mail --key lab/keys/{disk} --out @mail.join"));
        fixture.run(&old, 0, &format!("join @mail.join --disk @{disk}.img --size 32M"));
    }
    let repeated = fixture.admin(0, "machine add mail --out @mail.join");
    let agent = repeated["enrolled_agent"].as_str().expect("the enrolled agent");
    assert!(fixture.run(&new, 1, "join @mail.join")["error"].to_string().contains("--replace"));
    assert_eq!(fixture.run(&lea, 2, "machine add mail --replace --out @mail.join")["kind"], "usage", "a script");
    fs::write(fixture.path("none.cedar"), "forbid (principal, action, resource);").expect("written");
    fixture.admin(0, "policy set payments/vault --file @none.cedar");
    let refused =
        fixture.run(&lea, 1, &format!("machine add mail --replace={agent} --key payments/vault/db-1 --out @mail.join"));
    assert!(refused["kind"] == "policy" && refused.to_string().contains("stays bound"), "{refused}");
    fixture.run(&old, 0, unlock);

    fixture.admin(0, "tenant set --endorsements 2");
    fixture.run(&lea, 0, "tenant set --endorsements 2");
    let replace = format!("machine add mail --replace={agent} --out @mail.join");
    assert_eq!(fixture.run(&lea, 0, &replace)["effective"], false);
    fixture.run(&old, 1, unlock);
    fixture.run(&new, 1, "join @mail.join");
    let proposed = fixture.run(&lea, 0, &replace)["changes"]["statements"].clone();
    let ids = proposed.as_array().into_iter().flatten().filter_map(|one| one["statement"].as_str());
    fixture.admin(0, &format!("endorse {}", ids.collect::<Vec<_>>().join(" ")));
    for disk in ["mail", "mail-logs"] {
        fixture.run(&new, 0, &format!("join @mail.join --disk @{disk}.img"));
    }
    assert_eq!(fixture.run(&lea, 1, &replace)["kind"], "refused", "a repetition keeps the new agent");
    fixture.run(&new, 0, unlock);
}

/// The tenant needs two endorsements by now.
fn each_command_needs_one_approval(fixture: &Fixture) {
    let lea = fixture.colleague("lea");
    fixture.run(&lea, 0, &fixture.invite("dora", " --role approver --role auditor"));
    fixture.run(&lea, 0, &fixture.invite("emil", " --role auditor"));
    let waiting = || fixture.admin(0, "inbox")["proposals"].as_array().map(Vec::len);
    assert_eq!(waiting(), Some(3));
    let shown = fixture.typed(0, "approve", "dora\ndora\n1\nemil\n");
    assert!(!shown.contains('\u{fffd}'), "{shown}");
    assert_eq!(waiting(), Some(0));
}

fn holders_are_confirmed_before_their_fingerprints_appear(fixture: &Fixture) {
    let lea = fixture.colleague("lea").working_in(&fixture.0.net.dir);
    // A prompt for a secret discards what was typed before it.
    let keymesh = fixture.0.net.binaries.keymesh.display();
    let script =
        format!("while echo wrong; do sleep 0.2; done | script -qec 'exec {keymesh} holder new paper' /dev/null");
    let shell = Tool::new("/bin/sh".as_ref(), &fixture.0.net.dir.join("commands.log")).working_in(&fixture.0.net.dir);
    let said = text(&shell.run(["-c", &script]).expect("it runs"));
    assert!(said.contains("your copy is wrong"), "{said}");
    assert!(!fixture.0.net.dir.join("paper.holder").exists(), "a card without a key");
    let cards = ["hal", "ida"].map(|name| fixture.run(&lea, 0, &format!("holder new {name} --out @{name}.holder-key")));
    let [hal, ida] = cards.each_ref().map(|card| card["fingerprint"].as_str().expect("a fingerprint"));
    fixture.run(&lea, 0, "root holders @hal.holder @ida.holder --threshold 2");
    let proposal = fixture.admin(0, "inbox")["proposals"][0].take();
    let [id, name] = ["statement", "name"].map(|key| proposal[key].as_str().expect(key));
    for (line, answers) in [(format!("endorse {id}"), "\n"), ("approve".to_owned(), "1\n\n")] {
        let shown = fixture.typed(1, &line, answers);
        assert!(shown.contains("gave you personally") && !shown.contains(hal), "{shown}");
    }
    fixture.typed(0, &format!("approve {id}"), &format!("{hal}\n{ida}\n{name}\nyes\n"));
}

fn a_machine_is_revoked_while_its_permit_waits(fixture: &Fixture) {
    let added = fixture.run(&fixture.colleague("lea"), 0, "machine add db-7 --key lab/keys/mail --out @db-7.join");
    assert_eq!(added["effective"], false);
    let shown = fixture.typed(0, "revoke db-7", "its file leaked\nyes\n");
    assert!(!shown.contains("Did you mean"), "{shown}");
    fixture.run(&fixture.agent("db-7"), 1, "join @db-7.join");
}

fn a_returning_admin_revives_no_proposal_silently(fixture: &Fixture) {
    let lea = fixture.colleague("lea");
    let id = fixture.library("lea/context.toml").signer().expect("her key").principal();
    fixture.run(&lea, 0, &fixture.invite("fay", " --role auditor"));
    fixture.admin(0, "admin remove lea");
    lea.run(["admin", "remove", "lea"]).expect("it runs");
    let is_final = fixture.0.net.wait("the block of her removal", TIMEOUT, || {
        let pending = fixture.admin(0, "pending").to_string();
        Ok(if pending.contains("fay") { Err(pending) } else { Ok(()) })
    });
    is_final.expect("her proposals end with her rights");
    let shown = fixture.typed(1, &format!("admin add lea={id}"), "no\n");
    assert!(shown.lines().any(|line| line.contains("WARNING") && line.contains("fay")), "{shown}");
}

#[test]
fn scripts_get_the_warnings_of_the_text() {
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    fixture.0.set_defaults().expect("a context");
    let founder = fixture.0.net.cli_as("founder");
    let grant = format!("role grant ci={} proposer", fixture.path("people/founder.key"));
    let results = [
        (fixture.admin(0, "machine revoke join:db-9 --reason stolen"), "notes", "no instance with this id"),
        (fixture.admin(0, &grant), "notes", "can propose nothing"),
        (fixture.admin(0, "evidence trust --cloud aws"), "command_warnings", "limited-effect"),
        (fixture.admin(0, "audit --instance join:db-7"), "notes", "no instance with the id"),
        (fixture.admin(0, "context set --default-tenant acme --as @people/admin.key"), "notes", "this command only"),
        (fixture.admin(0, "backup --out @first.backup"), "notes", "move it offline"),
        (fixture.run(&founder, 0, "mesh voters n1 n2"), "notes", "fewer than three"),
        (fixture.admin(0, "root accept-provider aws"), "warnings", "with these shares"),
        (fixture.run_among(&[0, 1], fixture.0.net.cli(), 0, "tenant displace n3"), "warnings", "share"),
        (fixture.run_among(&[0, 1], &founder, 0, "node remove n3"), "notes", "vot"),
    ];
    let missing: Vec<_> =
        results.iter().filter(|(result, key, part)| !result[*key].to_string().contains(*part)).collect();
    assert!(missing.is_empty(), "{missing:?}");
    assert!(results[0].0["effective"].is_boolean(), "{}", results[0].0);
}

#[test]
fn status_distinguishes_a_lost_quorum_from_doors_that_only_this_computer_cannot_reach() {
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    fixture.0.set_defaults().expect("a context");
    let (net, nodes) = (&fixture.0.net, fixture.admin(0, "status")["nodes"].take());
    let closed = |index: usize| format!("--node=127.0.0.{index}:1={}", nodes[index]["node"].as_str().expect("an id"));
    let line = format!("status --check --node={} {} {}", net.nodes[0].addresses.door, closed(1), closed(2));
    fixture.admin(0, &line);
    net.kill(&[1, 2]);
    fixture.run_among(&[0], net.cli(), 1, &line);
}

#[test]
fn an_approver_sees_a_lost_row_before_the_question() {
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    fixture.0.set_defaults().expect("a context");
    let net = &fixture.0.net;
    fixture.admin(0, &format!("admin add bob={}", net.new_person("bob").expect("a key")));
    fixture.run(&net.cli_as("bob"), 0, "root reshare --to=2\tof\tn1\tn2");
    let shown = fixture.typed(1, "approve reshare-root", "no\n");
    assert!(shown.contains("cannot spare one node"), "{shown}");

    // One revocation removes an operator and an admin.
    for (signer, person, place) in [
        ("founder", "bob", "--mesh"),
        ("founder", "admin", "--mesh"),
        ("bob", "admin", "--mesh"),
        ("admin", "founder", "--tenant=acme"),
        ("bob", "founder", "--tenant=acme"),
    ] {
        fixture.run(&net.cli_as(signer), 0, &format!("admin add {person}={} {place}", net.key_of(person).display()));
    }
    fixture.run(&net.cli_as("bob"), 0, "person revoke founder");
    let shown = fixture.typed(1, "approve founder", "no\n");
    assert!(shown.contains("cannot spare one operator") && shown.contains("cannot spare one admin"), "{shown}");
}
