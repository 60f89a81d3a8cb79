//! An encrypted volume on this worker: its raw device, its mapping and its mounts. All functions block.
//!
//! The kernel's mounts and one directory for each volume are the only state, so the proxy can restart at any time. A mapping counts
//! only while a pod has it mounted. Any other may be on a disk that was written to elsewhere, and is closed.

pub mod disk;
pub(crate) mod mounts;
mod opening;
pub mod table;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use data_encoding::HEXLOWER;
use keymesh_agent::luks::{Cryptsetup, LuksError};
use keymesh_agent::volume::checked::CheckedHeader;
use keymesh_agent::volume::root::file_system;
use keymesh_client::disks::FileSystem;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::volumes::{AUDIENCE, secret_path};
use prost::Message as _;
use prost::bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use self::disk::{Device, SecretName};
use self::opening::Opening;
use self::table::Access;
use crate::config::Config;
use crate::failure::{Failure, Kind, Result};
use crate::grpc;
use crate::keys::{Gateways, advise_admission, advise_audit};
use crate::messages::{self, PluginInfo, Stats, Usage, VolumeAt};

/// The number of volumes that open at a time. A new header takes 16 MiB of memory.
pub const MAX_OPENINGS: usize = 16;
/// Time limit for a call to the driver, and for the wait for a turn. kubelet gives up after the same time.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit for the driver's name.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The start of the names of mappings.
const MAPPING: &str = "keymesh-csi-";
/// Exit status of `cryptsetup close` if there is no such mapping.
const NOT_OPEN: i32 = 4;

/// The state that all volumes of a worker share.
pub struct Worker {
    pub config: Config,
    pub gateways: Gateways,
    runtime: Handle,
    turns: Semaphore,
}

pub struct Volume<'w> {
    worker: &'w Worker,
    id: &'w str,
    /// It exists from before the driver publishes the device until it has unpublished it.
    folder: PathBuf,
    mapping: String,
}

pub struct Mounting {
    pub file_system: FileSystem,
    pub options: Vec<String>,
    pub is_disk_read_only: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodAccess {
    Reads,
    Writes,
}

/// A request to mount the volume for a pod.
pub struct Publication {
    pub target: PathBuf,
    pub namespace: Option<String>,
    pub token: Option<SecretBytes>,
    pub pod: PodAccess,
    pub mounting: Mounting,
    /// The request with which the driver publishes the raw device.
    pub of_device: Bytes,
}

impl Worker {
    pub fn new(config: Config, runtime: Handle) -> Result<Self> {
        let gateways = Gateways::new(&config, runtime.clone())?;
        Ok(Self { config, gateways, runtime, turns: Semaphore::new(MAX_OPENINGS) })
    }

    pub fn volume<'w>(&'w self, id: &'w str) -> Volume<'w> {
        let hash = HEXLOWER.encode(&Sha256::digest(secret_path(&self.config.driver, id))[..16]);
        let folder = self.config.kubelet.join("plugins/kubernetes.io/csi/keymesh").join(&hash);
        Volume { worker: self, id, folder, mapping: format!("{MAPPING}{hash}") }
    }

    /// Returns the number of encrypted volumes that pods of this worker have mounted.
    pub fn mounted(&self) -> Result<usize> {
        let start = format!("/dev/mapper/{MAPPING}");
        let sources = mounts::all()?.into_iter().map(|mounted| mounted.source);
        Ok(std::collections::BTreeSet::from_iter(sources.filter(|one| one.to_string_lossy().starts_with(&start))).len())
    }

    /// Checks that the configured driver answers at its socket.
    pub fn probe_driver(&self) -> Result<()> {
        let answer = self.call_driver(messages::GET_PLUGIN_INFO, Bytes::new(), PROBE_TIMEOUT)?;
        let (found, Config { driver, driver_socket, .. }) =
            (PluginInfo::decode(answer).unwrap_or_default().name, &self.config);
        (found == *driver).then_some(()).ok_or_else(|| {
            let socket = driver_socket.display();
            Failure::refused(format!(
                "{socket} belongs to the driver {found:?}, not to {driver}; run `keymesh-csi setup` again"
            ))
        })
    }

    /// Waits for the openings in progress, and permits no others.
    pub async fn finish(&self) {
        let _ = self.turns.acquire_many(MAX_OPENINGS as u32).await.map(tokio::sync::SemaphorePermit::forget);
    }

    fn call_driver(&self, method: &str, request: Bytes, within: Duration) -> Result<Bytes> {
        let call = grpc::call(&self.config.driver_socket, method, tonic::Request::new(request));
        match self.runtime.block_on(async { timeout(within, call).await }) {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                Err(Failure { kind: Kind::of(status.code()), text: format!("the driver fails: {}", status.message()) })
            }
            Err(_) => Err(Failure::unavailable("the driver does not answer in time; check its pod on this node")),
        }
    }
}

impl Volume<'_> {
    /// Returns true if the proxy has begun to publish this volume, and has not closed it since.
    pub fn is_known(&self) -> bool {
        self.folder.exists()
    }

    /// Returns the path at which the driver publishes the raw device.
    pub fn published_device(&self) -> PathBuf {
        self.folder.join("device")
    }

    /// Mounts the volume for a pod. That needs no gateway while another pod of the namespace has it mounted.
    pub fn publish(&self, asked: &Publication) -> Result<()> {
        let (target, users) = (mounts::resolved(&asked.target), self.users()?);
        if users.contains(&target) {
            return Ok(());
        }
        mounts::ensure_shared(&target)?;
        let (Some(namespace), Some(token)) = (&asked.namespace, &asked.token) else {
            return Err(Failure::refused(format!(
                "kubelet has sent no token or no namespace; the CSIDriver {} needs `podInfoOnMount: true`, and `tokenRequests` with \
                 the audience {AUDIENCE}, which install.sh of `keymesh-csi setup` sets",
                self.worker.config.driver
            )));
        };
        let owner = self.folder.join("namespace");
        if !users.is_empty() {
            if !fs::read_to_string(&owner).is_ok_and(|owner| owner == *namespace) {
                return Err(Failure::refused(
                    "a pod of another namespace has it mounted on this node; stop that one first",
                ));
            }
            return self.mount(asked, &target);
        }
        self.close()?;
        let turn = self.worker.runtime.block_on(async { timeout(CALL_TIMEOUT, self.worker.turns.acquire()).await });
        let _turn = turn.map_err(|_| Failure::unavailable("too many volumes are opening; kubelet tries again"))?;
        let done = self.open(asked, namespace, token).and_then(|()| {
            fs::write(&owner, namespace).map_err(Failure::io("write", &owner))?;
            self.mount(asked, &target)
        });
        // kubelet does not unpublish a volume that was refused.
        done.inspect_err(|_| _ = self.close())
    }

    /// Unmounts the volume for a pod, and closes it after the last one.
    pub fn unpublish(&self, target: &Path) -> Result<()> {
        let target = mounts::resolved(target);
        self.users()?.iter().filter(|place| **place == target).try_for_each(|place| mounts::unmount(place))?;
        absent_is_fine(fs::remove_dir(&target)).map_err(Failure::io("remove", &target))?;
        if self.users()?.is_empty() { self.close() } else { Ok(()) }
    }

    /// Closes the mapping, and lets the driver take the device back. Fails while the volume is in use.
    pub fn close(&self) -> Result<()> {
        if !self.is_known() {
            return Ok(());
        }
        let busy = |by: &str| Failure::failed(format!("it is still in use ({by}); stop what uses it on this node"));
        if let Some(user) = self.users()?.first() {
            return Err(busy(&format!("mounted at {}", user.display())));
        }
        self.end_temporary_mount()?;
        match Cryptsetup::find()?.close(&self.mapping) {
            Ok(()) | Err(LuksError::Failed { status: NOT_OPEN, .. }) => {}
            Err(error) => return Err(busy(&error.to_string())),
        }
        // Some drivers mount the device again for each publication, so none may follow another.
        let device = self.published_device();
        let request = VolumeAt { volume: self.id.to_owned(), path: device.to_string_lossy().into_owned() };
        self.worker.call_driver(messages::UNPUBLISH, request.encode_to_vec().into(), CALL_TIMEOUT)?;
        // A mount that the driver has left makes this fail.
        fs::remove_dir_all(&self.folder).map_err(Failure::io("remove", &self.folder))
    }

    /// Grows the mounted volume to its disk, without its key. Returns the disk's size. `of_device` is the request for the driver.
    pub fn expand(&self, path: &Path, bytes: u64, of_device: Bytes) -> Result<u64> {
        let place = self.mounted_at(path)?;
        let device = Device::at(&self.published_device())?;
        if device.size()? < bytes {
            // Drivers refuse this call for raw devices, or succeed and do nothing. Only the size tells.
            let answer = self.worker.call_driver(messages::EXPAND, of_device, CALL_TIMEOUT);
            device.rescan();
            let size = device.size()?;
            if size < bytes {
                let reason = answer.err().map(|failure| format!(" ({})", failure.text)).unwrap_or_default();
                return Err(Failure::unavailable(format!(
                    "its disk has {size} bytes instead of {bytes}{reason}; kubelet tries again, and a restart of the pod also grows it"
                )));
            }
        }
        let cryptsetup = Cryptsetup::find()?;
        CheckedHeader::read(&cryptsetup, &device.path, &self.worker.config.work)?.resize(&cryptsetup, &self.mapping)?;
        file_system::grow(&self.opened(), &place).map_err(Failure::failed)?;
        device.size()
    }

    pub fn stats(&self, path: &Path) -> Result<Stats> {
        let place = self.mounted_at(path)?;
        let facts = nix::sys::statvfs::statvfs(&place).map_err(|error| Failure::io("examine", &place)(error.into()))?;
        let usage = |unit, size: u64, [total, free, available]: [u64; 3]| Usage {
            available: available * size,
            total: total * size,
            used: total.saturating_sub(free) * size,
            unit,
        };
        let bytes =
            usage(Usage::BYTES, facts.fragment_size(), [facts.blocks(), facts.blocks_free(), facts.blocks_available()]);
        Ok(Stats {
            usage: vec![bytes, usage(Usage::INODES, 1, [facts.files(), facts.files_free(), facts.files_available()])],
        })
    }

    fn open(&self, asked: &Publication, namespace: &str, token: &SecretBytes) -> Result<()> {
        let Worker { config, gateways, .. } = self.worker;
        let name = SecretName { keyring: config.keyring.of(namespace), secret: secret_path(&config.driver, self.id) };
        let cryptsetup = Cryptsetup::find()?;
        let session = gateways.log_in(&name.keyring, token);
        let session = session.map_err(|failure| advise_admission(failure, &name.keyring, namespace))?;
        let own = session.read(&name.secret).map_err(|failure| advise_audit(failure, &name.keyring))?;
        fs::create_dir_all(&self.folder).map_err(Failure::io("create", &self.folder))?;
        self.worker.call_driver(messages::PUBLISH, asked.of_device.clone(), CALL_TIMEOUT)?;
        let device = Device::at(&self.published_device())?;
        let access = match asked.pod {
            _ if asked.mounting.is_disk_read_only || device.is_read_only() => Access::None,
            PodAccess::Reads => Access::NoFormatting,
            PodAccess::Writes => Access::All,
        };
        let file_system = asked.mounting.file_system;
        Opening { volume: self, cryptsetup, device, session, token, name, own, access, file_system }.run()
    }

    /// Mounts the open volume elsewhere first, so that the pod's mount appears with its final size and flags. A later change of
    /// flags would not reach kubelet's namespace.
    fn mount(&self, asked: &Publication, target: &Path) -> Result<()> {
        let (Mounting { file_system: kind, options, .. }, place) = (&asked.mounting, self.temporary_place());
        self.end_temporary_mount()?;
        [&place, target]
            .iter()
            .try_for_each(|folder| fs::create_dir_all(folder).map_err(Failure::io("create", folder)))?;
        let is_read_only = Device::at(&self.opened())?.is_read_only();
        // Clones have the id of their source.
        let own = [(*kind == FileSystem::Xfs).then_some("nouuid"), Some(if is_read_only { "ro" } else { "rw" })];
        let (wants_read_only, options): (Vec<&str>, Vec<&str>) =
            options.iter().map(String::as_str).partition(|one| *one == "ro");
        let options = Vec::from_iter(options.into_iter().chain(own.into_iter().flatten())).join(",");
        mounts::mount(&["-t", &kind.to_string(), "-o", &options, &self.opened().to_string_lossy()], &place).map_err(|failure| {
            failure.reworded(|text| {
                format!("cannot mount it as {kind}, and it is not formatted again: {text}. Check its class's type and mount options")
            })
        })?;
        // The volume is usable at its old size, and kubelet's request to expand it reports the error.
        if !is_read_only && let Err(error) = file_system::grow(&self.opened(), &place) {
            tracing::warn!(volume = self.id, error, "cannot grow the file system");
        }
        let protected = match asked.pod == PodAccess::Reads || !wants_read_only.is_empty() {
            true => mounts::mount(&["-o", &format!("remount,bind,{options},ro")], &place),
            false => Ok(()),
        };
        let bound = protected.and_then(|()| mounts::mount(&["--bind", &place.to_string_lossy()], target));
        bound.and(self.end_temporary_mount())
    }

    fn opened(&self) -> PathBuf {
        Path::new("/dev/mapper").join(&self.mapping)
    }

    fn temporary_place(&self) -> PathBuf {
        mounts::resolved(&self.worker.config.work.join(&self.mapping))
    }

    fn end_temporary_mount(&self) -> Result<()> {
        let place = self.temporary_place();
        mounts::all()?.iter().filter(|one| one.place == place).try_for_each(|one| mounts::unmount(&one.place))?;
        absent_is_fine(fs::remove_dir(&place)).map_err(Failure::io("remove", &place))
    }

    /// Returns the places at which pods have the volume mounted.
    fn users(&self) -> Result<Vec<PathBuf>> {
        let (opened, temporary) = (self.opened(), self.temporary_place());
        let own = mounts::all()?.into_iter().filter(|one| one.source == opened && one.place != temporary);
        Ok(own.map(|one| one.place).collect())
    }

    fn mounted_at(&self, path: &Path) -> Result<PathBuf> {
        let place = Some(mounts::resolved(path)).filter(|place| self.users().is_ok_and(|users| users.contains(place)));
        place.ok_or_else(|| Failure::unavailable(format!("it is not mounted at {}; restart its pod", path.display())))
    }
}

fn absent_is_fine(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
