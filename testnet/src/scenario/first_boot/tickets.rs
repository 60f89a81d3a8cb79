//! Machines without a metadata service get their tickets from the manual's recipes for Terraform and Ansible.

use std::time::{Duration, Instant};
use std::{fs, thread};

use super::FirstBoot;
use super::site::{Site, admin};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::scenario::scenario_mesh::ScenarioMesh;
use crate::tool::Tool;
use crate::{manual, packages};

/// The data disk in the manual, and in the guests.
const DISKS: (&str, &str) = ("virtio-data", "nvme-Amazon_Elastic_Block_Store_vol0bbbbbbbbbbbbbbb2");
const TICKET: Duration = Duration::from_secs(360);

/// Applies a module twice, the second time on a computer that lacks the file. Prints the user data. Argument: the program.
const APPLY: &str = r#"export TF_VAR_name=web-7 TF_CLI_CONFIG_FILE=/dev/null TF_CLI_ARGS=-no-color
{ $0 init && $0 validate && $0 apply -auto-approve; } >&2
test "$(stat -c %a web-7.user-data)" = 600
$0 output -raw user_data
rm web-7.user-data
$0 apply -auto-approve >&2
test ! -e web-7.user-data"#;

pub(super) const TERRAFORM: Step<FirstBoot> = Step {
    name: "terraform",
    title: "OpenTofu writes user data for one machine, which still boots after the ticket has expired; a second one gets nothing",
    run: |scenario, report| {
        let (mesh, site) = scenario.clear()?;
        let tofu = site.outside(|| packages::from_conda("tofu", "opentofu=1.11.5"))?;
        let user_data = recipe(mesh, site, "hcl", "main.tf")?.with([APPLY]).text([tofu])? + "\n";
        let written = Instant::now();
        let mut first = site.launch_single(mesh, "first", user_data.as_bytes())?;
        first.boot("")?;
        first.expect_service(report)?;
        first.run("test $(stat -c %a /etc/keymesh/machine.join) = 600")?;
        first.shut_down(report)?;

        let mut second = site.launch_single(mesh, "second", user_data.as_bytes())?;
        second.boot("")?;
        second.wait_until(
            "{ keymesh-agent --json status || true; } | grep -E 'waits.: ?\".*(ticket|enrolled|another)'",
        )?;
        second.expect_waiting(report)?;
        let data = second.run(&format!("tr -d '\\0' </dev/disk/by-id/{} | wc -c", DISKS.1))?;
        promised!(data.trim() == "0", "the second machine has written {data} bytes to its disk");
        second.cut_power()?;

        thread::sleep(TICKET.saturating_sub(written.elapsed()));
        first.boot("")?;
        first.expect_service(report)
    },
};

pub(super) const ANSIBLE: Step<FirstBoot> = Step {
    name: "ansible",
    title: "Ansible encrypts the disk of a running machine, changes nothing the second time, and the machine boots again",
    run: |scenario, report| {
        let (mesh, site) = scenario.clear()?;
        site.outside(|| packages::ensure("ansible-playbook", "ansible-core"))?;
        let mut member = site.launch_single(mesh, "running", b"#cloud-config\ndisable_root: false\n")?;
        let shell = recipe(mesh, site, "yaml", "disks.yml")?.setting("ANSIBLE_SSH_ARGS", &member.machine.ssh_options());
        member.boot("")?;
        member.run("cloud-init status --wait || true")?;
        let play = || {
            shell.text(["printf '[web]\\nweb-8\\n' >hosts; ansible-playbook --user root --inventory hosts disks.yml"])
        };
        play()?;
        member.expect_service(report)?;
        let again = play()?;
        promised!(again.contains("changed=0"), "the second run changes something:\n{again}");
        member.shut_down(report)?;
        member.boot("")?;
        member.expect_service(report)
    },
};

/// Writes the manual's first block in this language to a file. Returns a shell in its directory, whose `keymesh` is the admin's.
fn recipe(mesh: &ScenarioMesh, site: &Site, language: &str, file: &str) -> Result<Tool, TestnetError> {
    admin(mesh, "evidence trust --join-tokens")?;
    let (page, dir) = (manual::read("other-providers.md"), mesh.net.dir.join(language));
    let block =
        page.split(&format!("```{language}\n")).nth(1).and_then(|rest| rest.split("```").next()).unwrap_or_default();
    let (keymesh, seconds) =
        (mesh.net.text_cli_as("admin").with(["--tenant", &mesh.tenant()?.id]).line(), TICKET.as_secs());
    let wrapper =
        format!("#!/bin/sh\nexec {keymesh} \"$@\" --yes --without-tpm --valid {seconds}s {}\n", site.package_options);
    let write = || {
        fs::create_dir(&dir)?;
        fs::write(dir.join(file), block.replace(DISKS.0, DISKS.1))?;
        fs::write(dir.join("keymesh"), wrapper)
    };
    write().map_err(TestnetError::io("fill", &dir))?;
    let shell =
        Tool::new("sh".as_ref(), &mesh.net.dir.join("commands.log")).working_in(&dir).looking_in(&dir).with(["-ec"]);
    shell.json(["chmod +x keymesh"])?;
    Ok(shell.setting("HOME", &dir.to_string_lossy()).setting("LC_ALL", "C.UTF-8"))
}
