//! User data with which cloud-init starts a planned node.
//!
//! The provider and every process on the machine can read user data, so it contains no secret. The node creates its key
//! itself, and operators still have to admit it.

use std::path::PathBuf;

use clap::Args;
use data_encoding::BASE64;
use keymesh_admin::error::AdminError;
use keymesh_admin::mesh::read_genesis;
use keymesh_advisor::planner::{Hardware, Plan, PlannedNode};
use keymesh_wire::printable::shell_word;

use super::node_step::{self, DIR};

/// The directory for the script, the genesis and the package.
const SETUP: &str = "/var/lib/keymesh-setup";

/// The start of the script.
const BEGIN: &str = r#"set -eu
# At the first boot, the network or the node's name may not be ready, and the package manager may be busy.
retry() {
  for _ in $(seq 180); do "$@" && return; sleep 10; done
  echo "keymesh: giving up; correct the error above, then run: sh $0" >&2
  exit 1
}"#;

/// The options for user data.
#[derive(Debug, Default, Args)]
pub(crate) struct UserData {
    /// Also write cloud-init user data for each node, as NODE.yaml, with this file from `keymesh init`
    #[arg(long, value_name = "FILE", requires = "out")]
    genesis: Option<PathBuf>,
    /// Let the user data install this .deb or .rpm package [default: the image has the package]
    #[arg(long, value_name = "URL", requires_all = ["genesis", "package_sha256"], value_parser = package_url)]
    package_url: Option<String>,
    /// Install the package only if it has this checksum
    #[arg(long, value_name = "HEX", requires = "package_url", value_parser = checksum)]
    package_sha256: Option<String>,
}

impl UserData {
    pub(crate) fn is_wanted(&self) -> bool {
        self.genesis.is_some()
    }

    /// Returns the name and the text of each node's file, or none without a genesis.
    pub(crate) fn files(&self, plan: &Plan) -> Result<Vec<(String, String)>, AdminError> {
        let Some(genesis) = &self.genesis else { return Ok(Vec::new()) };
        if matches!(plan.answers.hardware, Hardware::Hsm) {
            return Err(AdminError::usage("nodes with an HSM need its PIN, which must not be in user data")
                .hint("leave out --genesis, and follow the steps in plan.md"));
        }
        let genesis = BASE64.encode(read_genesis(genesis)?.bytes());
        let file = |node: &PlannedNode| {
            let script = self.script(plan, node).replace('\n', "\n      ");
            let text = format!(
                "#cloud-config
# Starts the keymesh node {name}. This file contains no secret.
write_files:
  - path: {SETUP}/mesh.genesis
    encoding: b64
    content: \"{genesis}\"
  - path: {SETUP}/start
    content: |
      {script}
runcmd:
  - [sh, {SETUP}/start]
",
                name = node.name
            );
            (format!("{}.yaml", node.name), text)
        };
        Ok(plan.nodes.iter().map(file).collect())
    }

    /// Returns a script with the commands of the node's step in the plan. It can be repeated.
    fn script(&self, plan: &Plan, node: &PlannedNode) -> String {
        let mut lines = vec![BEGIN.to_owned(), format!("cd {SETUP}")];
        if let (Some(url), Some(checksum)) = (&self.package_url, &self.package_sha256) {
            let (file, manager) =
                if url.ends_with(".rpm") { ("keymesh.rpm", "dnf") } else { ("keymesh.deb", "apt-get") };
            lines.extend([
                format!(
                    "retry curl -fsSL --globoff --connect-timeout 20 --speed-time 60 -o {file} {}",
                    shell_word(url)
                ),
                format!("echo '{checksum}  {file}' | sha256sum --check"),
                format!("retry {manager} install -y ./{file}"),
            ]);
        }
        lines.extend(["keymesh --version", "private=$(hostname -I | cut -d ' ' -f 1)"].map(str::to_owned));
        for command in node_step::start(plan, node, None).commands {
            lines.push(match command.strip_prefix("keymesh node join ") {
                Some(options) => {
                    let also = "${private:+--also-advertise=$private}";
                    format!("init() {{ keymesh node join {also} {options}; }}\n[ -e {DIR}/node.toml ] || retry init")
                }
                None => command,
            });
        }
        lines.join("\n")
    }
}

pub(crate) fn package_url(text: &str) -> Result<String, &'static str> {
    if text.contains(['@', '?']) {
        return Err("user data is not secret; write a URL without a password or a query");
    }
    let is_url = ["https://", "http://"].iter().any(|scheme| text.starts_with(scheme))
        && [".deb", ".rpm"].iter().any(|ending| text.ends_with(ending))
        && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_url
        .then(|| text.to_owned())
        .ok_or("write an HTTP or HTTPS URL in ASCII, without spaces, that ends in .deb or .rpm")
}

pub(crate) fn checksum(text: &str) -> Result<String, &'static str> {
    let is_checksum = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_checksum.then(|| text.to_owned()).ok_or("write the 64 hex digits that `sha256sum` prints")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use clap::Parser as _;
    use keymesh_advisor::planner::Answers;
    use sha2::{Digest as _, Sha256};

    use super::*;

    /// Replaces programs by functions that print their calls. The package contains its URL, and the first `init` fails.
    const MACHINE: &str = r#"
        curl() { printf %s "${@: -1}" > keymesh.rpm; }
        dnf() { echo dnf; }
        hostname() { echo 10.0.0.5 fd00::5; }
        sleep() { touch late; }
        systemctl() { echo "systemctl $*"; }
        keymesh() { [ $1 != node ] || { [ -e late ] && echo "keymesh $*" && touch node.key node.toml; }; }
        mkdir -p run
    "#;

    #[test]
    fn the_script_checks_the_package_and_can_be_repeated() {
        let clouds = ["aws/a", "gcp/a", "azure/a"].map(str::to_owned).into();
        let plan = Plan::of(&Answers { clouds, hardware: Hardware::Tpm, ..Answers::default() }).expect("a plan");
        let url = "https://files.example/'$(false)`false`\";#.rpm";
        let folder = tempfile::tempdir().expect("a directory");
        let run = |package: &str| {
            let package_sha256 = Some(data_encoding::HEXLOWER.encode(&Sha256::digest(package)));
            let wanted = UserData { genesis: None, package_url: package_url(url).ok(), package_sha256 };
            let script = wanted.script(&plan, &plan.nodes[0]).replace(SETUP, ".").replace(DIR, ".");
            let script = MACHINE.to_owned() + &script.replace(" /run/", " run/").replace(" /etc/", " etc/");
            let output = Command::new("bash").args(["-c", &script]).current_dir(folder.path()).output().expect("bash");
            (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let (is_done, calls) = run("another package");
        assert!(!is_done && !calls.contains("dnf"), "{calls}");

        let (is_done, calls) = run(url);
        assert!(is_done && calls.ends_with("systemctl start keymesh\n"), "{calls}");
        let init = calls.lines().find(|call| call.contains("--also-advertise=10.0.0.5 ")).expect("a node");
        assert!(crate::Cli::try_parse_from(init.split(' ')).is_ok() && init.contains("--recovery-file"), "{init}");

        fs::remove_dir_all(folder.path().join("run")).expect("a reboot");
        let (is_done, calls) = run(url);
        assert!(is_done && !calls.contains("node join"), "{calls}");
    }

    #[test]
    fn a_url_has_no_secret_and_one_line() {
        for wrong in
            ["https://a:b@c/k.deb", "https://a/?t=k.deb", "https://a/\nb: k.deb", "https://a/\u{85}.deb", "-k.deb"]
        {
            assert!(package_url(wrong).is_err(), "{wrong}");
        }
    }
}
