//! Confidential machines enrol, with simulated chips of AMD.

use std::sync::{Arc, Mutex, PoisonError};

use keymesh_clouds::snp::{Amd, Chip};

use super::{Step, machines};
use crate::error::TestnetError;
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;
use crate::metadata::serve_quotes;

pub const STEPS: &[Step] = &[Step { name: "enrol-confidential-machine", weight: |model| model.weight(true, 2), run }];

/// Returns chips with the accepted firmware that must be refused nevertheless, each with its flaw.
fn unsafe_chips() -> [(&'static str, Chip); 3] {
    [
        ("is of another model", Chip { cpuid: Some([0x19, 0xa0, 2]), ..Chip::default() }),
        ("had an earlier firmware at the launch", Chip { at_launch: Some([10, 0, 23, 83]), ..Chip::default() }),
        ("has not checked its memory for aliases", Chip { has_no_aliases: false, ..Chip::default() }),
    ]
}

fn run(life: &mut Life) -> Result<(), Fault> {
    let (machine, amd) = (life.dice.name("confidential"), Arc::new(Amd::new("Genoa")));
    life.write(&format!("{machine}-amd.pem"), &amd.chain())?;
    life.must_agree(&format!("evidence trust --cert {machine}-amd.pem"))?;
    life.must_agree("evidence trust --amd-firmware genoa:23:84")?;
    // The first machine waits until the trust is final, so that only their flaws can stop the other chips.
    enrol_after(life, &format!("{machine}a"), amd.clone(), Vec::new())?;
    enrol_after(life, &format!("{machine}b"), amd, unsafe_chips().into())
}

/// Lets a new machine try to enrol on each of the `refused` chips, and then on a safe one.
fn enrol_after(life: &mut Life, machine: &str, amd: Arc<Amd>, refused: Vec<(&str, Chip)>) -> Result<(), Fault> {
    let (enrol, key) = (machines::launch(life, machine)?, amd.certify(&Chip::default()));
    let (config, reports) = (format!("{machine}.toml"), life.net.dir.join(format!("{machine}-tsm")));
    life.write(&format!("{machine}-chip.pem"), &key.pem())?;
    let settings = format!("confidential = \"snp\"\ntsm = {reports:?}\nchip_certificate = \"{machine}-chip.pem\"\n");
    life.write(&config, &(settings + &life.read("agent.toml")?))?;
    let chip = Arc::new(Mutex::new(Chip::default()));
    let present = chip.clone();
    let report = move |data: &[u8; 64]| amd.report(&present.lock().unwrap_or_else(PoisonError::into_inner), &key, data);
    serve_quotes(&reports, "sev_guest", report).map_err(TestnetError::io("make", &reports))?;

    let agent = life.agent_with(machine, &config);
    let enrol_on = |new: Chip| {
        *chip.lock().unwrap_or_else(PoisonError::into_inner) = new;
        agent.run(words(&enrol))
    };
    for (flaw, unsafe_chip) in refused {
        life.say(format!("{machine}$ keymesh-agent {enrol}, on a chip that {flaw}"));
        Check::Refusal
            .require(!enrol_on(unsafe_chip)?.succeeded(), format!("{machine} enrolled on a chip that {flaw}"))?;
    }
    life.say(format!("{machine}$ keymesh-agent {enrol}"));
    life.soon(|| {
        let answer = enrol_on(Chip::default())?;
        Check::Manual.require(answer.succeeded(), format!("{machine} cannot enrol on a safe chip: {}", output(&answer)))
    })
}
