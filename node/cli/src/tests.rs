//! Tests of the command line's syntax and help.

mod carried;

use std::fs;
use std::path::Path;

use clap::{CommandFactory, Parser};
use keymesh_server::node_key::{NodeKeyError, SecretSource};
use keymesh_server::runtime::RuntimeError;

use super::*;
use crate::node_error::failed;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(std::iter::once("keymesh").chain(words(line)))
}

/// Splits a command line at spaces outside of quotation marks.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let parts = line.split('"').enumerate();
    parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
}

#[test]
fn the_command_tree_is_consistent() {
    Cli::command().debug_assert();
}

/// Collects every executable subcommand with its full name.
fn leaves(command: &clap::Command, path: &str, found: &mut Vec<(String, clap::Command)>) {
    for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
        let path = format!("{path} {}", sub.get_name()).trim().to_owned();
        if sub.is_subcommand_required_set() || !sub.has_subcommands() {
            leaves(sub, &path, found);
        }
        if !sub.is_subcommand_required_set() {
            found.push((path, sub.clone()));
        }
    }
}

#[test]
fn every_command_has_a_description_and_an_example() {
    let mut found = Vec::new();
    leaves(&Cli::command(), "", &mut found);
    assert!(found.len() > 50, "{} commands", found.len());
    let silent = found.iter().filter(|(_, command)| {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        command.get_about().is_none() || !help.contains("Example")
    });
    let silent: Vec<&String> = silent.map(|(path, _)| path).collect();
    assert!(silent.is_empty(), "without explanation or example: {silent:?}");
}

/// Returns the commands that the answer to a wrong command suggests.
fn suggested(line: &str) -> Vec<String> {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let answer = help::GUESSES.explain(definition(), &parse(line).expect_err(line), &words);
    let answer = answer.unwrap_or_else(|| panic!("`{line}` is a command"));
    answer.lines().filter_map(|line| line.strip_prefix("  keymesh ")).map(str::to_owned).collect()
}

#[test]
fn known_guesses_lead_to_harmless_commands_or_to_help() {
    let program = definition();
    for (guesses, meaning) in help::GUESSES.meanings {
        let path: Vec<&str> = meaning.split(' ').take_while(|word| word.starts_with(char::is_lowercase)).collect();
        let command = keymesh_manual::help::find(&program, &path.join(" ")).expect(meaning);
        // These only add something, or give it back.
        let adds = ["machine add", "invite", "lift"].contains(meaning);
        assert!(adds || meaning.ends_with("--help") || help::GUESSES.is_harmless(command), "{meaning}");
        for guess in guesses.split(", ") {
            assert!(keymesh_manual::help::find(&program, guess).is_none(), "`{guess}` is a command");
        }
    }
}

#[test]
fn wrong_guesses_get_the_right_command() {
    for (guess, meant) in [
        ("health", "status"),
        ("--tenant acme node list", "mesh show"),
        ("instance restore i-0abc", "lift"),
        ("backup list", "status"),
        ("audit list", "who"),
        ("trust-report", "tenant trust-report"),
        ("keyring lst", "keyring list"),
        ("key delete web", "key suspend --help"),
    ] {
        assert_eq!(suggested(guess), [meant], "{guess}");
    }
    for guess in ["hatl", "revok", "key destory", "backup restor", "admin remov"] {
        assert!(suggested(guess).iter().all(|meant| meant == "revocation"), "{guess}: {:?}", suggested(guess));
    }
}

#[test]
fn the_help_begins_with_the_everyday_commands() {
    let help = definition().render_help().to_string();
    let first = help.lines().skip_while(|line| *line != "Every day:").skip(1).take_while(|line| !line.is_empty());
    assert_eq!(first.count(), 10, "{help}");
}

#[test]
fn the_short_help_fits_on_one_screen() {
    let help = crate::short_definition().render_help().to_string();
    assert!(
        help.lines().count() <= 24 && help.lines().all(|line| line.len() <= 80) && help.contains("--help"),
        "{help}"
    );
}

#[test]
fn earlier_names_of_commands_and_flags_are_accepted() {
    for line in [
        "instance revoke --launched-by deploy --reason stolen",
        "machine revoke --launcher deploy --reason stolen",
        "machine forget --delay 30d",
        "context set --key ann.key",
        "backup --json create b --to ann.holder",
    ] {
        assert!(parse(line).is_ok(), "{line}");
    }
}

#[test]
fn unsuspend_lifts_a_suspension() {
    // Without these names, clap would advise to use `suspend`.
    for line in ["admin unsuspend bob", "key unsuspend payments/volumes/web-1"] {
        assert!(parse(line).is_ok(), "{line}");
    }
}

#[test]
fn documented_commands_are_accepted() {
    for line in [
        "plan",
        "plan --example",
        "plan --answers answers.toml --out plan --json",
        "person new ann --out ann.key",
        "mesh found --name demo --founder ann=a.key --founder bob=b.key --endorsements 2 --as a.key --out mesh.genesis",
        "mesh voters",
        "mesh voters n1 n2 n3 --as ann.key",
        "mesh voters --auto",
        "mesh lost n2 n3 --yes",
        "node init --dir n1 --genesis g --name n1 --zone aws/a --mesh-listen 127.0.0.1:1 --door-listen 127.0.0.1:2",
        "node admit a.json b.json --as ann.key",
        "node remove n3",
        "machine add --replace db-1",
        "machine add db-1 --replace=who_51f0a2c4",
        "node replace n3 --with n4/invite.json",
        "node replace --provider aws --with n4 n5 --machines-ready --tenants-ready --wait 5m --yes",
        "node protect --config n1/node.toml --show",
        "node protect --config n1/node.toml --with passphrase --passphrase-file p",
        "node protect --config n1/node.toml --with credential --credential n1.unlock --passphrase-fd 0",
        "node protect --config n1/node.toml --with pkcs11 --module m.so --token hsm --pin-file p",
        "node invite --config n1/node.toml --out i.json --pin-fd 3",
        "node init --if-new --dir n1 --genesis g --name n1 --zone aws/a --mesh-listen 127.0.0.1:1 --door-listen 127.0.0.1:2",
        "node can-restart --config n1/node.toml --wait 6h",
        "pending --tenant acme",
        "pending withdraw stm_51f0a2c4 --as ann.key",
        "endorse stm_51f0a2c4 stm_00112233 --as bob.key",
        "tenant create acme --admin ann=a.key --endorsements 2 --nodes n1 n2 n3 --as a.key",
        "tenant create acme --admin ann=a.key --endorsements 2 --zones aws/a gcp/b --lessee-only n1",
        "tenant trust-report acme --json",
        "root create --tenant acme --custodians n1 n2 n3 n4 n5 --threshold 3 --faults 1",
        "root refresh --of-committee 2 --wait=10s",
        "root create --custodians n1 n2 n3 --threshold 2",
        "root status --wait",
        "root holders ann.holder bob.holder carl.holder --threshold 2 --as ann.key",
        "root replace --to \"3 of n1 n2 n3 n4 n5\" --as ann.key",
        "root replace --to \"2 of n1 n2 n3\" --hardware bank=bank.pem",
        "root replace root_51f0a2c4 --with root_00112233 --wait 5m",
        "root replace --status --json",
        "root replace root_51f0a2c4 --retire --end-old-versions --yes",
        "root drill",
        "root drill drill-ann.answer drill-carl.answer --request drill.request",
        "root recover recover-ann.answer recover-carl.answer",
        "holder new ann",
        "holder new ann --out ann.holder-key",
        "holder new ann --out ann.holder-key --passphrase",
        "holder protect ann.holder-key --remove",
        "holder show ann.holder --check",
        "holder upgrade ann.holder --holder ann.holder-key",
        "holder open drill.request --holder ann.holder-key",
        "holder open drill.request --key -",
        "holder confirm drill.request --admins ann.admins",
        "tenant confirm acme --fingerprint 51f0-9c2e-77ab-03d4-e816-4b5a-c09f-2d31 --yes",
        "root status --wait=2m",
        "root create --custodians n1 n2 n3 --threshold 2 --hardware bank=bank.pem --as ann.key",
        "root hardware show --tenant acme",
        "node hardware --config c1/node.toml --out bank.pem",
        "keyring create payments/volumes --class leased --lease 60s",
        "keyring create payments/vault --class quorum",
        "key create payments/volumes/web-1 --bytes 64",
        "key create payments/volumes/web-1 --unattested",
        "key rotate payments/volumes/web-1 --bytes 64",
        "key rotate --due",
        "key rotate --due --namespace payments --dry-run --json",
        "key rotate --due --keyring payments/volumes",
        "key rotate --older-than 90d --namespace payments --dry-run",
        "key rotate payments/volumes/web-1 --import web-1.hex --encoding hex",
        "key import payments/volumes/web-1 --from - --encoding raw",
        "key max-age 90d --scope payments",
        "key max-age none",
        "key expire payments/volumes/web-1 --on 2027-06-30",
        "key expire payments/volumes/web-1 --never",
        "key destroy payments/volumes/web-1 --status",
        "keyring rotate --older-than 365d --namespace payments --dry-run",
        "keyring expire payments/volumes --on 90d",
        "key show payments/volumes/web-1",
        "keyring show payments/volumes",
        "keyring renew payments/volumes",
        "key compromised payments/volumes/web-1",
        "key adopt --by eve --keyring payments/volumes --yes",
        "rename ring_00 volumes-b",
        "policy set payments --file p.cedar",
        "policy set payments --file p.cedar --yes",
        "policy check --file p.cedar",
        "policy check payments --file p.cedar --json",
        "policy test cases.toml",
        "policy test cases.toml --policy p.cedar --scope payments --json",
        "policy test cases.toml --policy p.cedar --offline",
        "policy explain i-0abc0abc payments/volumes/web-1",
        "policy explain i-0abc0abc",
        "policy replay p.cedar --scope payments --last 500",
        "policy history payments --short",
        "policy diff payments stm_51f0a2c4 p.cedar",
        "launcher add deploy=deploy.key",
        "role grant carol=who_00 namespace-admin --scope payments/dev",
        "role grant ci=ci.key certificate-renewer --as ann.key",
        "ticket issue --tenant acme --instance aws:123456789012:i-0 --valid 10m --as deploy.key --out t",
        "instance revoke aws:1:i-0 --reason compromised",
        "instance forget i-0abc i-0abd",
        "instance forget --after 30d",
        "instance forget --after never",
        "client add payments/kube api-servers --protocol kms-v2 --gateway i-0abc1234def567890",
        "client add payments/vmware vcenter --protocol kmip --gateway gw-1 gw-2 --certificate old.crt new.crt",
        "client add payments/vmware vcenter --new-certificate certificates --drop-old",
        "client add payments/app web --protocol vault --gateway gw-1 --operations read decrypt --token --out web.env",
        "client add payments/app web --hourly 5000 --until 90d --keys db api",
        "client list payments/app --json",
        "client show payments/app web",
        "client revoke payments/disks fleet --machine web-1 --yes",
        "audit --client vcenter --keyring payments/vmware",
        "revocation status --node 127.0.0.1:1 --node 127.0.0.1:2",
        "revocation lift i-0abc",
        "revocation lift --by eve --yes",
        "halt --reason stolen",
        "halt --scope payments/volumes --reason stolen --yes",
        "halt --mesh --reason stolen --as ann.key",
        "halt status",
        "halt lift --scope payments",
        "status --all",
        "status --check",
        "status --check=warnings",
        "status --dismiss eve/review --dismiss n3",
        "context copy /mnt/safe/ann",
        "audit --instance aws:1:i-0 --tenant acme",
        "audit save n5 --tenant acme",
        "audit verify --dir n1",
        "report usage --tenant acme --since 2026-05-01",
        "report usage --all-tenants --config n1/node.toml --passphrase-fd 3",
        "status --node keymesh.example:7401",
        "backup create b --to ann.holder --to bob.holder",
        "backup create b --to ann.holder --all-tenants --config n1/node.toml",
        "backup create backups --to ann.holder --without acme",
        "backup verify b --holder ann.holder-key",
        "backup test b --holder ann.holder-key",
        "backup test --answers test-ann.answer test-bob.answer",
        "backup restore b --dir r1 --name r1 --zone aws/a --mesh-listen 127.0.0.1:1 --door-listen 127.0.0.1:2",
        "backup activate r1/invite.json r2/invite.json --yes",
        "backup resubmit --as ann.key --yes",
        "backup resubmit --waive bob",
        "console login --tenant acme --node n1.example:7401",
        "run --config n1/node.toml",
        "version --json",
        "completions zsh",
        "man target/manual",
        "run --config n1/node.toml --passphrase-fd 3",
        "context set --key ann.key --default-tenant acme --door 127.0.0.1:7401",
    ] {
        assert!(parse(line).is_ok(), "{line}: {}", parse(line).err().map(|e| e.to_string()).unwrap_or_default());
    }
}

/// Returns the words of a line of shell code that runs `keymesh`. Leaves out comments and redirections, and commands
/// with variables.
pub(crate) fn manual_command(line: &str) -> Option<Vec<&str>> {
    let line = line.split(" #").next()?.trim();
    let line = line.strip_prefix("sudo -u keymesh ").unwrap_or(line);
    if !line.starts_with("keymesh ") || line.contains('$') {
        return None;
    }
    Some(
        words(line)
            .take_while(|word| !["<", ">", "|", "||", "&"].contains(word))
            .map(|word| word.trim_matches('\''))
            .collect(),
    )
}

#[test]
fn commands_in_the_manual_are_accepted() {
    let mut count = 0;
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let parts = ["guide", "reference", "reference/clients", "internals"];
    for page in parts.into_iter().flat_map(|part| fs::read_dir(docs.join(part)).expect("the manual")) {
        let page = page.expect("the manual").path();
        if page.extension().is_none_or(|ending| ending != "md") {
            continue;
        }
        let text = fs::read_to_string(&page).expect("a page").replace("\\\n", " ");
        let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
        for command in blocks.flat_map(str::lines).filter_map(manual_command) {
            if let Err(error) = Cli::try_parse_from(&command) {
                panic!("{}: {}: {error}", page.display(), command.join(" "));
            }
            count += 1;
        }
    }
    assert!(count > 100, "{count} commands");
}

#[test]
fn commands_that_help_against_conditions_are_accepted() {
    for condition in keymesh_advisor::conditions::CONDITIONS {
        let remedy = condition.remedy_for("acme").replace("T of NODE ...", "2 of n1 n2 n3");
        for command in remedy.split('`').skip(1).step_by(2).filter_map(manual_command) {
            if let Err(error) = Cli::try_parse_from(&command) {
                panic!("{}: {}: {error}", condition.code, command.join(" "));
            }
        }
    }
}

#[test]
fn an_invalid_command_line_has_exit_status_2() {
    for line in [
        "plan --example --out plan",
        "mesh voters n1 --auto",
        "mesh lost",
        "node replace --with n4",
        "node replace n3 --provider aws",
        "instance forget",
        "instance forget i-0abc --after never",
        "instance forget --after soon",
        "tenant create acme --admin ann=a.key --endorsements 2",
        "tenant create acme --admin ann=a.key --endorsements 2 --nodes n1 --zones aws/a",
        "ticket issue --out t",
        "ticket issue --instance i-0abc --out t",
        "keyring create payments/volumes --class both",
        "node init --dir n1 --genesis g --name n1 --zone aws --mesh-listen 127.0.0.1:1 --door-listen 127.0.0.1:2",
        "node protect --config n1/node.toml",
        "node protect --config n1/node.toml --show --with passphrase",
        "node protect --config n1/node.toml --with credential --credential ../x",
        "status --node localhost",
        "status --timeout soon",
        "key create a/b/c --bytes 33",
        "root create --custodians n1 n2 n3",
        "root create --threshold 2",
        "root create --custodians n1 n2 n3 --threshold 2 --hardware bank.pem",
        "root holders --threshold 2",
        "root holders ann.holder bob.holder",
        "root drill ann.answer --set stm_51f0a2c4",
        "root replace",
        "root replace root_51f0a2c4 --retire --status",
        "root replace --with root_00112233 --end-old-versions",
        "root replace --with root_00112233 --hardware bank=bank.pem",
        "holder show ann.holder --check --holder -",
        "root create --committee nonsense",
        "key rotate",
        "key rotate a/b/c --due",
        "key rotate a/b/c --dry-run",
        "key rotate a/b/c --older-than 90d",
        "key rotate --due --older-than 90d",
        "key rotate --due --import web-1.hex",
        "key rotate a/b/c --import web-1.hex --bytes 64",
        "key import a/b/c",
        "key expire a/b/c",
        "key expire a/b/c --on 2027-06-30 --never",
        "key destroy a/b/c --status --cancel",
        "key adopt",
        "client add payments/app",
        "client add payments/app web --protocol soap",
        "client add payments/app web --hourly 0",
        "client add payments/vmware vcenter --certificate a.crt --new-certificate certificates",
        "client revoke payments/app",
        "revocation lift",
        "revocation lift i-0abc --by eve",
        "halt",
        "halt --mesh --scope payments --reason stolen",
        "halt --reason stolen lift",
        "policy test cases.toml --scope payments",
        "policy replay p.cedar --last 0",
        "policy explain",
        "backup create b",
        "backup create b --to ann.holder --all-tenants",
        "backup test",
        "backup test b --answers test-ann.answer",
        "report usage --all-tenants",
        "report usage --config n1/node.toml",
    ] {
        assert_eq!(parse(line).expect_err(line).exit_code(), 2, "{line}");
    }
}

#[test]
fn reshare_accepts_the_same_committee_syntax_as_create() {
    let line =
        ["keymesh", "root", "reshare", "--to", "own: 2 of c1, c2 and c4, faults 0", "--of-committee", "2", "--wait"];
    assert!(Cli::try_parse_from(line).is_ok());
    for wrong in ["", "2 c1 c2", "own: of c1"] {
        let line = ["keymesh", "root", "reshare", "--to", wrong];
        assert_eq!(Cli::try_parse_from(line).expect_err(wrong).exit_code(), 2, "{wrong}");
    }
}

#[test]
fn several_committees_exclude_the_flags_of_a_single_one() {
    let several =
        ["keymesh", "root", "create", "--committee", "aws: 3 of a1 a2 a3", "--committee", "2 of c1 and c2, faults 0"];
    assert!(Cli::try_parse_from(several).is_ok());
    for flag in [["--threshold", "2"], ["--custodians", "n1"], ["--faults", "0"]] {
        let error = Cli::try_parse_from(several.into_iter().chain(flag)).expect_err("mixed");
        assert_eq!(error.exit_code(), 2, "{error}");
    }
    let wrong = Cli::try_parse_from(["keymesh", "root", "create", "--committee", "2 n1 n2"]).expect_err("no `of`");
    assert!(wrong.to_string().contains("`2 of n1 n2 n3`"), "{wrong}");
}

#[test]
fn the_help_lists_exit_statuses_and_every_noun() {
    let help = Cli::command().render_long_help().to_string();
    for word in ["4  no node could be reached", "person", "revocation", "evidence", "--json", "KEYMESH_CONTEXT"] {
        assert!(help.contains(word), "{word} in\n{help}");
    }
}

#[test]
fn errors_have_the_documented_statuses() {
    let status = |error: AdminError| error.kind.status();
    assert_eq!(status(AdminError::usage("x")), 2);
    assert_eq!(status(AdminError::no_node_succeeded("x", Vec::new())), 4);
    assert_eq!(status(AdminError::no_root("acme")), 1);
    assert_eq!(status(failed(RuntimeError::Core)), 5);
    let rejected = || NodeKeyError::PinRejected { token: "hsm".into(), from: SecretSource::Descriptor };
    assert_eq!(status(failed(rejected())), 6);
    assert_eq!(status(failed(RuntimeError::Key(rejected()))), 6);
    assert_eq!(status(failed(NodeKeyError::NotGiven)), 1);
}

/// Returns the text of all source files below a directory, with continued strings joined.
fn sources(directory: &Path) -> Vec<(String, String)> {
    let paths = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let read = |path: &Path| {
        let text = fs::read_to_string(path).expect("a source file");
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        (path.display().to_string(), code.split("\\\n").map(str::trim_start).collect())
    };
    let visit = |path: std::path::PathBuf| match path.file_name().and_then(|name| name.to_str()) {
        _ if path.is_dir() => sources(&path),
        Some(name) if name.ends_with(".rs") && name != "tests.rs" => vec![read(&path)],
        _ => Vec::new(),
    };
    paths.flat_map(visit).collect()
}

/// Returns the first subcommand or flag in advice that does not exist. The advice starts after `keymesh `.
fn unknown_word<'a>(root: &clap::Command, advice: &'a str) -> Option<&'a str> {
    let advice = advice.split(['`', '"', ';', ',', ')', '\n', '\\']).next().unwrap_or_default();
    let (mut command, mut has_arguments) = (root, false);
    for word in advice.split(' ').map(|word| word.trim_end_matches(['.', ':'])) {
        let is_literal = !word.is_empty() && word.chars().all(|one| one.is_ascii_lowercase() || one == '-');
        if let Some(flag) = word.strip_prefix("--").filter(|_| is_literal) {
            let is_it = |argument: &clap::Arg| {
                argument.get_long() == Some(flag) || argument.get_all_aliases().is_some_and(|all| all.contains(&flag))
            };
            if !command.get_arguments().any(is_it) {
                return Some(word);
            }
        } else if is_literal && !has_arguments && command.has_subcommands() {
            match command.find_subcommand(word) {
                Some(next) => command = next,
                None if command.get_positionals().next().is_none() => return Some(word),
                None => has_arguments = true,
            }
            continue;
        } else if command.has_subcommands() && !has_arguments && word.starts_with('{') {
            // The program fills in the subcommand.
            return None;
        }
        has_arguments = true;
    }
    None
}

#[test]
fn advice_names_only_commands_and_flags_that_exist() {
    let mut root = definition();
    root.build();
    assert_eq!(unknown_word(&root, "fleet lists`"), Some("lists"));
    assert_eq!(unknown_word(&root, "key rotate {path} --imports FILE"), Some("--imports"));

    let (mut count, mut wrong) = (0, Vec::new());
    for library in ["mesh/admin", "mesh/advisor", "mesh/wire", "node/cli", "node/server"] {
        for (file, text) in sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(library).join("src")) {
            let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            for advice in
                code.flat_map(|line| ["`keymesh ", ": keymesh "].map(|start| line.split(start).skip(1))).flatten()
            {
                wrong.extend(unknown_word(&root, advice).map(|word| format!("{file}: `{word}` in keymesh {advice}")));
                count += 1;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(count > 400, "{count} commands");
}
