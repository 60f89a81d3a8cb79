//! The steps with AMD's chips and with Azure's paravisor.

use std::fs;

use data_encoding::HEXLOWER;
use keymesh_clouds::snp::{Amd, Chip};
use keymesh_clouds::{paravisor, tdx};

use super::{Confidential, configure, expect_refusal, offer};
use crate::error::{TestnetError, promised};
use crate::guest::image::text;
use crate::instance::{CHIP_FILE, Instance, Launch};
use crate::metadata::{AZURE_FILE, Cloud};
use crate::report::Step;
use crate::scenario::scenario_mesh::EQUAL;
use crate::tpm::Tpm;

/// The register 4 of a TPM after one measurement of 32 bytes with the value 1.
const PCR4: &str = "5c85955f709283ecce2b74f1b1552918819f390911816e7bb466805a38ab87f3";

impl Confidential {
    fn launch_in(&self, cloud: Option<Cloud>, [name, id, zone]: [&'static str; 3]) -> Result<Instance, TestnetError> {
        let (net, tenant) = (&self.mesh.net, &self.mesh.tenant()?.id);
        Instance::launch_in(cloud, net, Launch { name, id, zone, launcher: "deploy", tenant, nodes: &net.all() })
    }

    /// Lets the admins run `keymesh evidence trust`.
    fn trust(&self, options: &[&str]) -> Result<(), TestnetError> {
        self.mesh.net.run_endorsed(self.mesh.tenant()?, &[&["evidence", "trust"], options].concat())?;
        self.mesh.net.wait_equal(&self.mesh.net.all(), EQUAL).map(drop)
    }

    fn trust_maker(&self, amd: &Amd) -> Result<(), TestnetError> {
        let file = self.mesh.net.dir.join("amd.pem");
        fs::write(&file, amd.chain()).map_err(TestnetError::io("write", &file))?;
        self.trust(&["--cert", text(&file)])
    }
}

pub(super) const AMD: Step<Confidential> = Step {
    name: "amd",
    title: "A machine with SEV-SNP gets keys once admins accept its firmware, and for Milan also the risk",
    run: |scenario, report| {
        let (milan, chip) =
            (Amd::new("Milan"), Chip { cloud: Some("CN=cc-eu-west-1.amazonaws.com"), ..Chip::default() });
        scenario.trust_maker(&milan)?;
        scenario.permit(&format!("context.measured.contains(\"launch:{}\")", HEXLOWER.encode(&chip.measurement)))?;
        let machine = scenario.launch_in(None, ["snp", "i-0aaaaaaaaaaaaaaa1", "eu-west-1a"])?;
        let (key, certificate) = (milan.certify(&chip), machine.dir.join("vlek.pem"));
        fs::write(&certificate, key.pem()).map_err(TestnetError::io("write", &certificate))?;
        let reports = offer(&machine, "sev_guest", move |data| milan.report(&chip, &key, data))?;
        let settings = format!("confidential = \"snp\"\ntsm = {reports:?}\n");
        for (more, words) in [
            ("", "supplies no certificate"),
            ("chip_certificate = \"agent.toml\"\n", "the file has no certificate"),
            ("chip_certificate = \"vlek.pem\"\n", "--amd-firmware"),
        ] {
            configure(&machine, &[&settings, more].concat())?;
            report.say(expect_refusal(&scenario.enrol(&machine)?, words)?);
        }
        scenario.expect_recorded("firmware milan:23:84")?;
        let accept = scenario.mesh.net.text_cli_as("ann").with(["evidence", "trust", "--amd-firmware"]);
        report.say(expect_refusal(&accept.run(["milan:23:84"])?, "--allow-milan")?);
        report.say(expect_refusal(&accept.run(["milan"])?, "expected FAMILY:SNP:MICROCODE")?);
        scenario.trust(&["--amd-firmware", "milan:23:84", "--allow-milan"])?;
        scenario.enrol(&machine)?.done()?;
        promised!(scenario.gets_key(&machine)?, "the machine with SEV-SNP got no key");
        configure(&machine, "")?;
        promised!(!scenario.gets_key(&machine)?, "the agent's key alone got a key");
        Ok(())
    },
};

pub(super) const AZURE: Step<Confidential> = Step {
    name: "azure",
    title: "On Azure, AMD's and Intel's chips vouch for a TPM, whose current registers decide",
    run: |scenario, report| {
        let (genoa, intel, net) = (Amd::new("Genoa"), scenario.intel()?, &scenario.mesh.net);
        scenario.trust(&["--kind", "azure", "--cert", text(&net.dir.join(AZURE_FILE))])?;
        scenario.trust_maker(&genoa)?;
        scenario.trust(&["--amd-firmware", "genoa:23:84"])?;
        let [amd, mrtd] =
            [Chip::default().measurement, tdx::Chip::default().registers[0]].map(|value| HEXLOWER.encode(&value));
        let zero = "00".repeat(32);
        scenario.permit(&format!(
            "context.measured.containsAny([\"paravisor:{amd}\", \"paravisor:{mrtd}\"]) && \
             context.measured.containsAll([\"paravisor-pcr4:{PCR4}\", \"paravisor-pcr9:{zero}\", \
             \"paravisor-pcr12:{zero}\"])"
        ))?;
        let machines = [
            ("azure-snp", "02aab8a4-74ef-476e-8182-f6d2ba4166a6"),
            ("azure-tdx", "12aab8a4-74ef-476e-8182-f6d2ba4166a6"),
        ];
        for (name, id) in machines {
            let mut machine = scenario.launch_in(Some(Cloud::Azure), [name, id, "westeurope-1"])?;
            let tpm = Tpm::start(net, name)?;
            tpm.measure(4, [1; 32])?;
            machine.plug(&tpm);
            configure(&machine, "confidential = \"azure\"\n")?;
            expect_refusal(&scenario.enrol(&machine)?, "TPM of Azure's confidential VM")?;
            let mut of_chip = Vec::new();
            tpm.act_as_paravisor(&machine.dir, |modulus| {
                let claims = paravisor::claims(modulus, id);
                let data = paravisor::report_data(&claims);
                if name.ends_with("tdx") {
                    of_chip = intel.quote(&tdx::Chip::default(), &data);
                    return paravisor::stored(4, &[0x81; 1024], &claims);
                }
                let key = genoa.certify(&Chip::default());
                of_chip = key.pem().into_bytes();
                paravisor::stored(2, &genoa.report(&Chip::default(), &key, &data), &claims)
            })?;
            let file = machine.dir.join(CHIP_FILE);
            fs::write(&file, of_chip).map_err(TestnetError::io("write", &file))?;
            scenario.enrol(&machine)?.done()?;
            promised!(scenario.gets_key(&machine)?, "{name} got no key");
            report.say(scenario.mesh.text_as_admin(&["evidence", "facts", &machine.subject])?);
            tpm.measure(12, [2; 32])?;
            promised!(!scenario.gets_key(&machine)?, "{name} got a key with another command line");
        }
        Ok(())
    },
};
