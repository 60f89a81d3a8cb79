//! A guest's image: a Debian system with the agent's package, and a root encrypted with keys from the mesh.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use keymesh_access::keys::Class;
use keymesh_access::node_pool::{Candidate, NodePool, Times};
use keymesh_access::quorum::KeyRequest;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::volume::{Token, TokenFields};
use keymesh_client::client::Trust;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_wire::ids::{KeyId, TenantId};
use keymesh_wire::request::Receipt;
use serde_json::json;

use super::{Family, base, run};
use crate::error::TestnetError;
use crate::instance::Instance;
use crate::testnet::{TIMEOUT, Testnet, parsed};

/// The recovery passphrase of the volume.
pub(crate) const PASSPHRASE: &str = "correct horse battery staple";

/// Modules that are not loaded. `xor` measures its speed by the clock when it is loaded, which can hang a busy emulator
/// for minutes. `cryptsetup reencrypt` loads `dm_integrity`, which needs `xor`, and works without it.
pub(super) const UNLOADED: &str = "install xor /bin/false\ninstall dm_integrity /bin/false\n";

/// Replaces the init system, which would take minutes in the emulator. It prints a line and ends the machine.
const SHORT_INIT: &str = "/usr/sbin/guest-init";

/// Kernel arguments for every guest. `no_timer_check`: Linux would consider a busy emulator's late timer broken.
/// `norandmaps`: the emulator translates a program again for each address at which it is loaded, so keep the addresses
/// constant.
pub(super) const ARGUMENTS: &str = "ro console=ttyS0 panic=1 quiet no_timer_check norandmaps init=/usr/sbin/guest-init";

/// Kernel arguments for Dracut's guests. Dracut and systemd would give up after some minutes, which a busy emulator can
/// need until the root is open.
pub(super) const PATIENT: &str =
    "rd.retry=1800 systemd.default_timeout_start_sec=1800 systemd.default_device_timeout_sec=1800";

/// The disk with the script that the root runs, if there is one.
const SCRIPT: &str = "/dev/vdb";

/// The line that a guest prints when its root is open and running.
pub(crate) const ROOT_RUNS: &str = "guest: the root runs";

/// Options for fast key derivation. It is sufficient because the keys are random, and necessary because the machine is
/// emulated.
const QUICK: &[&str] = &["--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000", "--batch-mode"];

/// An image that can be booted.
#[derive(Debug, Clone)]
pub struct Image {
    /// The tool that builds its initramfs.
    pub family: Family,
    pub kernel: PathBuf,
    /// Its initramfs, which contains the agent.
    pub initramfs: PathBuf,
    /// The disk with the encrypted root.
    pub disk: PathBuf,
    pub arguments: String,
}

/// Builds images.
#[derive(Debug)]
pub struct Builder<'a> {
    /// The mesh whose keys encrypt the images.
    pub net: &'a Testnet,
    /// The instance whose agent runs in the guest.
    pub instance: &'a Instance,
    /// The tenant's id.
    pub tenant: &'a str,
    /// The addresses of the nodes' HTTPS APIs inside guests.
    pub doors: &'a [SocketAddr],
    /// The address of the metadata service inside guests.
    pub metadata: SocketAddr,
    pub package: &'a Path,
    /// The directory for the images.
    pub dir: &'a Path,
}

impl Builder<'_> {
    pub(super) fn transcript(&self) -> PathBuf {
        self.net.dir.join("commands.log")
    }

    /// Builds an image whose root opens with the key `root`.
    pub fn build(&self, family: Family, root: &str) -> Result<Image, TestnetError> {
        let transcript = self.transcript();
        let dir = self.dir.join(family.name());
        let uuid = match family {
            Family::InitramfsTools => "11111111-1111-4111-8111-111111111111",
            Family::Dracut => "22222222-2222-4222-8222-222222222222",
        };
        let crypttab = format!("root UUID={uuid} none luks,initramfs\n");
        let fstab = "/dev/mapper/root / ext4 defaults 0 1\n";
        let tree = self.install(family, &dir, [&crypttab, fstab], "keymesh-agent boot install")?;
        let image = Image {
            family,
            kernel: take(&tree, "vmlinuz-", &dir.join("kernel"))?,
            initramfs: take(&tree, "initrd.img-", &dir.join("initramfs"))?,
            disk: dir.join("root.img"),
            arguments: arguments(family, uuid),
        };
        let options = ["-q", "-t", "ext4", "-E", "root_owner=0:0", "-d"];
        run(&transcript, "mke2fs", [&options[..], &[text(&tree), text(&image.disk), "700M"]].concat())?;
        fs::remove_dir_all(&tree).map_err(TestnetError::io("remove", &tree))?;
        self.encrypt(&image.disk, uuid, root)?;
        Ok(image)
    }

    /// Installs a system in the directory `tree` below `dir`, with the agent's package, the given `crypttab` and
    /// `fstab`, and an initramfs that `command` builds.
    pub(super) fn install(
        &self,
        family: Family,
        dir: &Path,
        tables: [&str; 2],
        command: &str,
    ) -> Result<PathBuf, TestnetError> {
        let (transcript, tree) = (self.transcript(), dir.join("tree"));
        fs::create_dir_all(&tree).map_err(TestnetError::io("make", &tree))?;
        let archive = base::archive(family, &transcript)?;
        run(&transcript, "tar", ["-C", text(&tree), "-xf", text(&archive)])?;
        self.configure(&tree, tables)?;
        fs::copy(self.package, tree.join("agent.deb")).map_err(TestnetError::io("copy", self.package))?;
        // Install the package as on a running machine, but inside the image's directory and without a network. The
        // image has no initramfs yet, so create an empty one to select the kernel. Without triggers, the initramfs is
        // built only once.
        let inside = "mount -t proc proc \"$0/proc\" && env -u TMPDIR chroot \"$0\" sh -ec \"\
            export DEBIAN_FRONTEND=noninteractive\n\
            dpkg --no-triggers -i /agent.deb\n\
            rm /agent.deb\n\
            for kernel in /lib/modules/*; do touch /boot/initrd.img-\\${kernel##*/}; done\n\
            $1\"";
        run(&transcript, "unshare", ["-mn", "sh", "-ec", inside, text(&tree), command])?;
        Ok(tree)
    }

    /// Writes the files that an administrator would write.
    fn configure(&self, tree: &Path, [crypttab, fstab]: [&str; 2]) -> Result<(), TestnetError> {
        let mesh = self.net.mesh.map(|mesh| mesh.to_string()).unwrap_or_default();
        let doors: Vec<String> = self.doors.iter().map(ToString::to_string).collect();
        let agent = format!(
            "version = 1\nmesh = \"{mesh}\"\ntenant = \"{}\"\nnodes = {doors:?}\nmetadata = \"http://{}\"\n",
            self.tenant, self.metadata
        );
        // The initramfs does not move `/dev` to the root if udev ends before it has confirmed that it will.
        let init = format!(
            "#!/bin/sh\nmount -t proc proc /proc\nmountpoint -q /dev || mount -t devtmpfs devices /dev\n\
             echo \"{ROOT_RUNS} on $(findmnt -no SOURCE /), \
             $(cut -d' ' -f1 /proc/uptime) s after the kernel began\" >/dev/console\n\
             [ ! -b {SCRIPT} ] || sh {SCRIPT} >/dev/console 2>&1\necho b >/proc/sysrq-trigger\nsleep 60\n"
        );
        for (path, text, mode) in [
            ("etc/crypttab", crypttab.to_owned(), 0o644),
            ("etc/fstab", fstab.to_owned(), 0o644),
            ("etc/hostname", "guest\n".to_owned(), 0o644),
            ("etc/keymesh/agent.toml", agent, 0o644),
            (SHORT_INIT.trim_start_matches('/'), init, 0o755),
            ("etc/modprobe.d/guest.conf", UNLOADED.to_owned(), 0o644),
            // The initramfs must build fast; its size is irrelevant. dracut's is built on another machine than it boots
            // on.
            ("etc/initramfs-tools/conf.d/guest", "COMPRESSLEVEL=1\n".to_owned(), 0o644),
            ("etc/dracut.conf.d/10-image.conf", "hostonly=\"no\"\ncompress=\"zstd -1\"\n".to_owned(), 0o644),
        ] {
            let path = tree.join(path);
            let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, text));
            let set = written.and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(mode)));
            set.map_err(TestnetError::io("write", &path))?;
        }
        let folder = tree.join("var/lib/keymesh");
        fs::create_dir_all(&folder).map_err(TestnetError::io("make", &folder))?;
        for ending in ["key", clone_check::ENDING] {
            let from = self.instance.identity.with_extension(ending);
            fs::copy(&from, folder.join("agent").with_extension(ending)).map_err(TestnetError::io("copy", &from))?;
        }
        Ok(())
    }

    /// Encrypts a file system in place and adds what the agent needs to the header: key slots for the key, for the key
    /// as text and for a recovery passphrase, and the tokens.
    fn encrypt(&self, disk: &Path, uuid: &str, key: &str) -> Result<(), TestnetError> {
        let transcript = self.transcript();
        let (token, bytes) = self.release(key)?;
        let file = |name: &str, content: &[u8]| {
            let path = disk.with_extension(name);
            fs::write(&path, content).map_err(TestnetError::io("write", &path)).map(|()| path)
        };
        let (raw, letters) = (file("key", &bytes)?, file("text", BASE64URL_NOPAD.encode(&bytes).as_bytes())?);
        let person = file("person", PASSPHRASE.as_bytes())?;
        let cryptsetup = |action: &[&str]| run(&transcript, "cryptsetup", [QUICK, action].concat());
        let key_file = format!("--key-file={}", raw.display());
        // The header needs space before the file system.
        run(&transcript, "truncate", ["-s", "+32M", text(disk)])?;
        let uuid = format!("--uuid={uuid}");
        let encrypt = ["reencrypt", "--encrypt", "--type=luks2", "--reduce-device-size=32M", &uuid, &key_file];
        cryptsetup(&[&encrypt[..], &["--cipher=aes-xts-plain64", "--key-size=512", text(disk)]].concat())?;
        for new in [&letters, &person] {
            cryptsetup(&["luksAddKey", &key_file, text(disk), text(new)])?;
        }
        let slots =
            json!({ "type": "keymesh-slots", "keyslots": ["1", "2"], "version": 1, "text": "1", "recovery": "2" });
        for (name, token) in [("token", json!(token)), ("slots", slots)] {
            let json = file(name, token.to_string().as_bytes())?;
            let json = format!("--json-file={}", json.display());
            run(&transcript, "cryptsetup", ["token", "import", &json, text(disk)])?;
        }
        Ok(())
    }

    /// Requests a key as the instance's agent does. Returns it with its token.
    fn release(&self, key: &str) -> Result<(Token, Vec<u8>), TestnetError> {
        let unexpected = |error: &dyn std::fmt::Display| TestnetError::Unexpected(error.to_string());
        let mesh = self.net.mesh.ok_or_else(|| unexpected(&"the mesh is not founded yet"))?;
        let identity = keyfile::load(&self.instance.identity, KeyKind::Agent).map_err(|error| unexpected(&error))?;
        let candidates = self.net.nodes.iter().map(|node| Candidate { address: node.door(), zone: None });
        let fleet = NodePool {
            candidates: candidates.collect(),
            trust: Trust::Mesh(mesh),
            zone: None,
            times: Times { total: TIMEOUT, ..Times::default() },
            memory: None,
            is_open: false,
        };
        let (tenant, key): (TenantId, KeyId) = (parsed(self.tenant)?, parsed(key)?);
        let wanted = KeyRequest { mesh, tenant, key, version: None, root: None, receipt: Receipt::default() };
        let got = keymesh_access::Agent::new(fleet, Arc::new(identity))
            .unchecked_key(&wanted, Class::Leased)
            .map_err(|error| unexpected(&error))?;
        let token = Token::new(TokenFields {
            mesh,
            tenant,
            key,
            key_version: got.version,
            class: Class::Leased,
            addresses: self.doors.to_vec(),
            root_public: None,
        });
        Ok((token, got.key.expose_secret().to_vec()))
    }
}

/// Returns a path as an argument. Paths in test networks are always valid text.
pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap_or_default()
}

/// Returns the kernel arguments for a system with this root device.
pub(super) fn arguments_for(root: &str) -> String {
    format!("root={root} {ARGUMENTS}")
}

fn arguments(family: Family, uuid: &str) -> String {
    let common = arguments_for("/dev/mapper/root");
    match family {
        Family::InitramfsTools => common,
        Family::Dracut => format!("{common} rd.luks.name={uuid}=root {PATIENT}"),
    }
}

/// Moves the file with this prefix out of the tree's `/boot`.
fn take(tree: &Path, prefix: &str, to: &Path) -> Result<PathBuf, TestnetError> {
    let boot = tree.join("boot");
    let entries = fs::read_dir(&boot).map_err(TestnetError::io("list", &boot))?.flatten();
    let found = entries
        .map(|entry| entry.path())
        .find(|path| path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with(prefix)));
    let found = found.ok_or_else(|| TestnetError::Unexpected(format!("{} contains no {prefix}*", boot.display())))?;
    fs::copy(&found, to).map_err(TestnetError::io("copy", &found))?;
    fs::remove_file(&found).map_err(TestnetError::io("remove", &found))?;
    Ok(to.to_owned())
}
