//! The start of every life: three admins, three nodes, a root with recovery holders, two keys, and a volume.

use super::fault::Fault;
use super::life::Life;
use super::model::{FIRST_KEY, FIRST_MACHINE, FOUNDERS, NodeState};
use super::steps::{backups, keys, machines, nodes, people, production, roots};

/// The first machine checks all keys, also those that others own.
const POLICY: &str =
    r#"@shared permit (principal, action == Action::"release", resource) when { context.launched_by == "ci" };"#;

pub fn found(life: &mut Life) -> Result<(), Fault> {
    found_mesh(life)?;
    let members = life.model.running_nodes().join(" ");
    let admins = FOUNDERS.map(|name| format!("--admin {name}=people/{name}.key")).join(" ");
    for holder in backups::HOLDERS.into_iter().chain(["safe"]) {
        life.must("ann", &format!("holder new {holder} --out {holder}.holder-key"))?;
    }
    let option =
        if life.model.is_disposable { " --disposable" } else { production::start_backups(life).map(|()| "")? };
    life.must("ann", &format!("tenant create acme {admins} --nodes {members}{option}"))?;
    for person in FOUNDERS {
        life.must(person, "context set --default-tenant acme")?;
    }
    life.must_agree(&format!("root create --custodians {members} --threshold 2"))?;
    life.must("ann", "root status --wait=90s")?;
    life.read_roots()?;
    roots::name_holders(life)?;

    life.net.new_person("ci")?;
    life.write("all.cedar", POLICY)?;
    life.must("ann", "namespace create pay")?;
    life.must("ann", "keyring create pay/disks --class quorum")?;
    life.must("ann", "keyring create pay/fast --class leased --lease 60s")?;
    for line in ["launcher add ci=people/ci.key", "evidence trust --join-tokens", "policy set pay --file all.cedar"] {
        life.must_agree(line)?;
    }
    nodes::configure_machines(life)?;
    machines::add(life, FIRST_MACHINE)?;
    keys::create(life, "ann", FIRST_KEY, 32)?;
    keys::create(life, "bob", "pay/disks/db", 32)?;
    machines::format_volume(life, "first.img", FIRST_MACHINE, FIRST_KEY)?;
    machines::format_volume(life, "db.img", FIRST_MACHINE, "pay/disks/db")
}

fn found_mesh(life: &mut Life) -> Result<(), Fault> {
    life.net.found("demo", &FOUNDERS, 2)?;
    let mut line = vec!["node".to_owned(), "admit".to_owned()];
    for _ in 0..3 {
        let place = life.next_place();
        let index = life.net.launch(place)?;
        life.model.nodes.insert(place.name.to_owned(), NodeState::Member);
        line.push(life.net.nodes[index].dir.join("invite.json").display().to_string());
    }
    for person in ["ann", "bob"] {
        life.net.cli_as(person).json(&line)?;
    }
    let invitation = life.net.dir.join(people::INVITATION);
    life.net.cli_as("ann").json(["context".as_ref(), "invite".as_ref(), "--out".as_ref(), invitation.as_os_str()])?;
    FOUNDERS.into_iter().try_for_each(|person| people::accept_invitation(life, person))
}
