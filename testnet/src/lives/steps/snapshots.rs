//! Snapshots of machines, and the commands that make them worthless.

use std::fs;

use super::fleets::{self, FLEET, TEST};
use super::{Step, machines, owners, production};
use crate::error::TestnetError;
use crate::lives::commands::words;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;
use crate::lives::model::Data;
use crate::tpm::SocketTpm;

pub const STEPS: &[Step] = &[
    Step {
        name: "steal-snapshot",
        weight: |model| model.weight(!fleets::numbers(model, |_| true).is_empty(), 2),
        run: steal,
    },
    Step { name: "seal-agent-key", weight: |model| model.weight(true, 1), run: seal },
    Step {
        name: "reencrypt-volume",
        weight: |model| model.weight(!model.volumes().is_empty(), 2),
        run: |life| {
            let file = life.dice.pick(life.model.volumes());
            // Another root needs the user's consent, which only a rotation takes.
            machines::rotate_volume(life, &file)?;
            let Data::Machine(data) = life.model.data[&file].clone() else {
                unreachable!("only machines have volumes")
            };
            let line = format!("volume reencrypt --file {file}");
            life.interrupt(&life.agent(&data.machine), &line)?;
            life.on_machine(&data.machine, &line).map(drop)
        },
    },
];

/// Runs a copy of a member's disks on another instance, which gets the key only while admins waive the proof.
fn steal(life: &mut Life) -> Result<(), Fault> {
    let number = fleets::pick(life, &fleets::numbers(&life.model, |_| true));
    production::ensure_holders(life)?;
    fleets::join(life, number)?;
    let (member, thief) =
        (fleets::start(life, number)?, fleets::start(life, life.dice.below(1 << 30, "thief") as u32)?);
    for file in ["agent.toml", "agent.pins", "agent.key", "agent.proof", "data.img"] {
        fs::copy(member.dir.join(file), thief.dir.join(file))
            .map_err(TestnetError::io("copy", member.dir.join(file)))?;
    }
    let (agent, get) =
        (thief.agent.with(["--wait=5s"]), format!("key get {} --reveal", life.model.members[&number].key));
    Check::Refusal
        .require(!agent.run(words(TEST))?.succeeded(), format!("a snapshot of {} opens its volume", member.instance))?;
    let _ = fs::remove_dir_all(thief.dir.join("agent.receipts"));
    life.must_endorse(&format!("machine waive-proof fleet:{FLEET} --for 1h"))?;
    life.soon(|| Ok(agent.json(words(&get))?))?;
    life.must(&life.founder(), &format!("machine waive-proof fleet:{FLEET} --end"))?;
    life.soon(|| {
        Check::Refusal.require(!agent.run(words(&get))?.succeeded(), "a snapshot gets a key after the waiver has ended")
    })
}

/// Gives a new machine with a plain key a sealed one.
fn seal(life: &mut Life) -> Result<(), Fault> {
    let machine = life.dice.name("sealed");
    owners::add(life, &machine, "--no-key")?;
    let dir = life.net.dir.join("instances").join(&machine);
    let tpm = SocketTpm::start(&dir.join("tpm"), &dir.join("tpm.socket"))?;
    let agent = life
        .agent_with(&machine, &format!("instances/{machine}/agent.toml"))
        .setting("KEYMESH_TPM", &tpm.socket.to_string_lossy());
    life.interrupt(&agent, "identity seal")?;
    let next = life.soon(|| Ok(agent.json(words("identity seal --json"))?))?.text("/next")?;
    life.must_agree(&format!("agent replace {machine} --with {next}"))?;
    life.soon(|| {
        let done = agent.json(words("identity seal --json"))?;
        Check::Effect
            .require(done.truth("/sealed")? && done.text("/agent")? == next, format!("{machine} keeps its plain key"))
    })
}
