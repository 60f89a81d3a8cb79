//! The image for confidential machines in QEMU, with real firmware and a simulated chip.
//!
//! QEMU has no TDX here. The firmware measures the boot into an emulated TPM, and the simulated chip signs the registers
//! that follow from the TPM's event log. So the machine gets its key only if `keymesh-agent image measure` has predicted
//! what firmware, stub and kernel really measure.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use data_encoding::HEXLOWER;
use keymesh_clouds::tdx::Chip;

use super::ScenarioSteps;
use super::confidential::Confidential;
use crate::binaries;
use crate::error::{TestnetError, promised};
use crate::guest::appliance::{self, start_tpm};
use crate::guest::image::text;
use crate::guest::machine::{Guest, add_console, closed_network, forwarded};
use crate::guest::run;
use crate::instance::Instance;
use crate::metadata::KEYS_FILE;
use crate::report::Step;
use crate::search::{self, Needle};
use crate::testnet::Testnet;
use crate::tool::Tool;
use crate::topology::{Place, THREE_NODES};

const FIRMWARE: &str = "/usr/share/OVMF/OVMF_CODE_4M.fd";

const BOOT_DISK: &str = "boot.img";

/// Time limit for building the image, and for each start of the emulated machine.
const TIMEOUT: Duration = Duration::from_secs(1800);

/// What the test adds to the image: the simulated chip, and a service that needs the volume.
const UNITS: [(&str, &str); 4] = [
    (
        "chip.service",
        "[Service]\nStandardError=journal+console\nExecStart=/usr/bin/keymesh-metadata --authority /etc/chip --tsm /run/tsm \
         --event-log /sys/kernel/security/tpm0/binary_bios_measurements\n",
    ),
    ("keymesh-enrol.service.d/chip.conf", "[Unit]\nWants=chip.service\nAfter=chip.service\n"),
    (
        "workload.service",
        "[Unit]\nRequiresMountsFor=/data\n[Service]\nType=oneshot\nStandardOutput=journal+console\n\
         ExecStart=-/usr/bin/mkdir --verbose /data/mark\nExecStart=/usr/bin/sync\nExecStart=/usr/bin/echo workload done\n",
    ),
    ("multi-user.target.d/workload.conf", "[Unit]\nWants=workload.service\n"),
];

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct ConfidentialImage(Confidential);

impl ScenarioSteps for ConfidentialImage {
    const NAME: &'static str = "confidential-image";
    const ABOUT: &'static str = "the image for confidential machines boots with the predicted measurements; needs root";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = appliance::NEEDS;
    const STEPS: &'static [Step<Self>] = &[BUILT, STARTED, REPLACED, CHANGED];

    fn new(net: Testnet) -> Self {
        Self(Confidential::new(net))
    }

    fn into_net(self) -> Testnet {
        self.0.into_net()
    }
}

fn image() -> PathBuf {
    binaries::workspace().join("target/appliance/confidential.raw")
}

impl ConfidentialImage {
    /// Launches a machine with its own copy of the image.
    fn launch(&self, name: &'static str, id: &'static str) -> Result<Instance, TestnetError> {
        let (instance, log) = (self.0.launch(name, id)?, self.0.mesh.net.dir.join("commands.log"));
        run(&log, "cp", ["--sparse=always", text(&image()), text(&instance.dir.join(BOOT_DISK))])?;
        Ok(instance)
    }

    /// Starts a machine with the data disk and these options of QEMU. Returns its console once that shows `end`.
    fn boot(&self, instance: &Instance, options: &[&str], end: &str) -> Result<String, TestnetError> {
        let net = &self.0.mesh.net;
        let dir = &instance.dir.join(format!("boot-{}", fs::read_dir(&instance.dir).map_or(0, Iterator::count)));
        fs::create_dir(dir).map_err(TestnetError::io("make", dir))?;
        let doors: Vec<SocketAddr> =
            net.nodes.iter().map(|node| node.door()).chain(instance.metadata_address()).collect();
        let (_tpm, socket) = start_tpm(dir, dir)?;
        let mut command = Command::new("qemu-system-x86_64");
        command.args(["-machine", "q35", "-accel", "tcg", "-cpu", "max", "-m", "2048", "-no-reboot"]);
        command.args(["-nodefaults", "-no-user-config", "-display", "none", "-device", "virtio-rng-pci"]).args(options);
        let drives = [
            format!("if=pflash,format=raw,readonly=on,file={FIRMWARE}"),
            format!("if=pflash,format=raw,snapshot=on,file={}", appliance::VARIABLES),
            format!("if=virtio,format=raw,file={}", instance.dir.join(BOOT_DISK).display()),
            format!("if=virtio,format=raw,file={}", net.dir.join("data.img").display()),
        ];
        command.args(drives.iter().flat_map(|drive| ["-drive", drive]));
        command.arg("-chardev").arg(format!("socket,id=tpm,path={}", socket.display()));
        command.args(["-tpmdev", "emulator,id=tpm0,chardev=tpm", "-device", "tpm-tis,tpmdev=tpm0"]);
        command.args(["-netdev", &closed_network(&doors), "-device", "virtio-net-pci,netdev=net,romfile="]);
        add_console(&mut command, dir);
        let mut guest = Guest::start(command, dir)?;
        guest.wait_for(end, TIMEOUT)?;
        let console = guest.shown();
        guest.cut_power();
        Ok(console)
    }
}

const BUILT: Step<ConfidentialImage> = Step {
    name: "build",
    title: "One command builds the image, and another prints the condition for the policy",
    run: |ConfidentialImage(scenario), report| {
        scenario.begin(0)?;
        let (net, (key, root)) = (&scenario.mesh.net, &scenario.key);
        let (extra, config, log) = (net.dir.join("extra"), net.dir.join("agent.toml"), net.dir.join("commands.log"));
        for (name, unit) in UNITS {
            let path = extra.join("etc/systemd/system").join(name);
            let written = path.parent().map(fs::create_dir_all).transpose().and_then(|_| fs::write(&path, unit));
            written.map_err(TestnetError::io("write", &path))?;
        }
        run(&log, "install", ["-Ds", text(&net.binaries.metadata), "-t", text(&extra.join("usr/bin"))])?;
        run(&log, "install", ["-D", text(&net.dir.join(KEYS_FILE)), "-t", text(&extra.join("etc/chip"))])?;
        let nodes: Vec<String> = net.all().into_iter().map(|number| forwarded(number).to_string()).collect();
        let (mesh, tenant) = (net.mesh.map(|mesh| mesh.to_string()).unwrap_or_default(), &scenario.mesh.tenant()?.id);
        let metadata = forwarded(nodes.len());
        let settings = format!(
            "version = 1\nmesh = \"{mesh}\"\ntenant = \"{tenant}\"\nnodes = {nodes:?}\nmetadata = \"{metadata}\"\n\
             tsm = \"/run/tsm\"\n"
        );
        fs::write(&config, settings).map_err(TestnetError::io("write", &config))?;
        let build = Tool::new(&binaries::workspace().join("appliance/build-confidential"), &log).within(TIMEOUT);
        let build =
            build.with(["--config", text(&config), "--agent", text(&net.binaries.agent), "--extra", text(&extra)]);
        let built = build.run(["--key", key, "--root-public", root, "--device", "/dev/vdb"])?;
        if !built.succeeded() {
            return Err(built.failed());
        }
        let firmware = HEXLOWER.encode(&Chip::default().registers[0]);
        let measured = Tool::new(&net.binaries.agent, &log).json([
            "--json",
            "image",
            "measure",
            text(&image()),
            "--firmware",
            &firmware,
            "--machine-type",
            &HEXLOWER.encode(&Chip::default().registers[1]),
        ])?;
        let (condition, disk) = (measured.text("/condition")?, net.dir.join("data.img"));
        report.say(format!("the build took {} s; the policy requires\n{condition}", built.took.as_secs()));
        File::create(&disk).and_then(|file| file.set_len(64 << 20)).map_err(TestnetError::io("write", &disk))?;
        scenario.permit(&condition)
    },
};

const STARTED: Step<ConfidentialImage> = Step {
    name: "start",
    title: "A machine enrols, creates and mounts its volume, and keeps the mesh's key nowhere in its memory",
    run: |scenario, report| {
        // The file has all that hibernation would save, including the kernel's log and freed pages.
        let folder = scenario.0.mesh.net.dir.join("memory");
        fs::create_dir(&folder).map_err(TestnetError::io("make", &folder))?;
        let memory =
            format!("memory-backend-file,id=memory,size=2G,share=on,mem-path={}", folder.join("db-1").display());
        let options = ["-object", &memory, "-machine", "memory-backend=memory"];
        let console = scenario.boot(&scenario.launch("db-1", "1000000000000000001")?, &options, "workload done")?;
        promised!(console.contains("is formatted") && console.contains("created directory"), "{console}");
        let in_log = Needle::new("a line of the kernel's log", *b"Linux version 6.");
        let (seen, bytes) = search::files(&folder, &[&scenario.0.forms[..], std::slice::from_ref(&in_log)].concat())?;
        fs::remove_dir_all(&folder).map_err(TestnetError::io("remove", &folder))?;
        promised!(seen.iter().map(|seen| &seen.needle).eq([&in_log.name]), "the machine's memory contains {seen:?}");
        report.say(format!("{} MiB of memory searched", bytes >> 20));
        Ok(())
    },
};

const REPLACED: Step<ConfidentialImage> = Step {
    name: "replaced",
    title: "Its replacement finds the data, ignores a unit that the host passes as a credential, and restarts",
    run: |scenario, _| {
        let unit = data_encoding::BASE64.encode(b"[Service]\nExecStartPre=/usr/bin/echo from the host\n");
        let credential =
            format!("type=11,value=io.systemd.credential.binary:systemd.unit-dropin.workload.service={unit}");
        let machine = scenario.launch("db-2", "1000000000000000002")?;
        let console = scenario.boot(&machine, &["-smbios", &credential], "workload done")?;
        promised!(console.contains("is checked") && console.contains("File exists"), "{console}");
        promised!(!console.contains("from the host"), "{console}");
        let console = scenario.boot(&machine, &[], "workload done")?;
        promised!(console.contains("is checked") && console.contains("File exists"), "after a restart: {console}");
        Ok(())
    },
};

const CHANGED: Step<ConfidentialImage> = Step {
    name: "changed",
    title: "The host adds an argument for the kernel: the machine enrols, but gets no key",
    run: |scenario, report| {
        let argument = ["-smbios", "type=11,value=io.systemd.stub.kernel-cmdline-extra=norandmaps"];
        let console = scenario.boot(&scenario.launch("db-3", "1000000000000000003")?, &argument, "[Refused]")?;
        promised!(console.contains("enrolled gcp:") && !console.contains("is open as"), "{console}");
        report.say(console.lines().rfind(|line| line.contains("[Refused]")).unwrap_or_default());
        Ok(())
    },
};
