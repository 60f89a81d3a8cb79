//! Takes the steps of the [table](super::table) until a volume is open. Each step can be interrupted, and leaves a state that the
//! table knows.

use keymesh_agent::key_use;
use keymesh_agent::luks::{Activation, Cryptsetup, LuksError};
use keymesh_agent::volume::file_system;
use keymesh_client::disks::FileSystem;
use keymesh_wire::printable::shell_word;
use keymesh_wire::secret::SecretBytes;

use super::Volume;
use super::disk::{Content, Device, OwnHeader, SecretName};
use super::table::{self, Access, Disk, Refusal, Secret, Step};
use crate::failure::{Failure, Kind, Result};
use crate::keys::{Session, Stored, VolumeSecret, advise_audit};

/// A volume on its way to an open mapping.
pub(super) struct Opening<'o> {
    pub volume: &'o Volume<'o>,
    pub cryptsetup: Cryptsetup,
    pub device: Device,
    pub session: Session<'o>,
    /// The pod's token, for the keyring of a clone's source.
    pub token: &'o SecretBytes,
    pub name: SecretName,
    pub own: Option<Stored>,
    pub access: Access,
    pub file_system: FileSystem,
}

impl Opening<'_> {
    pub(super) fn run(mut self) -> Result<()> {
        let (mut content, mut is_open) = (self.content()?, false);
        let mut opens = self.opens(&content)?;
        loop {
            let step = table::next(self.secret(), self.disk(&content, opens), self.access)
                .map_err(|refusal| self.explain(refusal, &content))?;
            tracing::info!(volume = self.volume.id, ?step);
            match (step, &mut content) {
                (Step::CreateKey, _) => self.store(VolumeSecret::generate())?,
                (Step::WriteHeader, _) => {
                    let (key, work) = (self.confirm()?, &self.volume.worker.config.work);
                    key_use::format_for_gateway(&self.cryptsetup, &self.device.path, work, &key, &self.name.token())?;
                    content = self.content()?;
                    opens = self.opens(&content)?;
                    if !opens {
                        return Err(Failure::failed(
                            "the disk does not return its new header; check it at its provider",
                        ));
                    }
                }
                (Step::MakeFileSystem, Content::Header(header)) => {
                    self.open(header, self.stored())?;
                    is_open = true;
                    self.make_file_system()?;
                    header.checked.end_first_use(&self.cryptsetup)?;
                    header.is_first_use = false;
                }
                (Step::RecordHeader, Content::Header(header)) => {
                    self.store(self.describing(header, self.stored())?)?;
                    self.confirm()?;
                }
                (Step::Adopt, Content::Header(header)) => {
                    self.store(self.describing(header, &self.source(header)?)?)?;
                    opens = true;
                }
                (Step::CorrectHeader, Content::Header(header)) => {
                    self.confirm()?;
                    header.checked.end_first_use(&self.cryptsetup)?;
                    header.checked.replace_token(&self.cryptsetup, header.token, &self.name.token())?;
                    (header.names, header.is_first_use) = (self.name.clone(), false);
                }
                (Step::Open, _) if is_open => return Ok(()),
                (Step::Open, Content::Header(header)) => return self.open(header, self.stored()),
                (Step::OpenWithKeyOfSource, Content::Header(header)) => {
                    return self.open(header, &self.source(header)?);
                }
                (_, Content::Blank | Content::Begun(_) | Content::Other(_)) => unreachable!("{step:?} needs a header"),
            }
        }
    }

    fn content(&self) -> Result<Content> {
        let config = &self.volume.worker.config;
        self.device.content(&self.cryptsetup, config.new_disks, &config.work)
    }

    fn secret(&self) -> Secret {
        self.own.as_ref().map_or(Secret::None, |own| if own.secret.is_used() { Secret::Used } else { Secret::Unused })
    }

    fn disk(&self, content: &Content, opens: bool) -> Disk {
        match content {
            Content::Blank => Disk::Blank,
            Content::Begun(_) => Disk::Begun,
            Content::Header(OwnHeader { names, is_first_use, .. }) => {
                Disk::Header { opens, names_other: *names != self.name, is_first_use: *is_first_use }
            }
            Content::Other(_) => Disk::Other,
        }
    }

    /// Returns true if the disk has a header that the volume's own key opens.
    fn opens(&self, content: &Content) -> Result<bool> {
        let (Content::Header(header), Some(own)) = (content, &self.own) else { return Ok(false) };
        self.fits(header, &own.secret)
    }

    fn fits(&self, header: &OwnHeader, secret: &VolumeSecret) -> Result<bool> {
        match header.checked.open(&self.cryptsetup, None, &secret.key()?) {
            Err(LuksError::WrongKey { .. }) => Ok(false),
            tested => Ok(tested.map(|()| true)?),
        }
    }

    fn stored(&self) -> &VolumeSecret {
        &self.own.as_ref().expect("the table has this step only for a volume with a secret").secret
    }

    fn store(&mut self, secret: VolumeSecret) -> Result<()> {
        let written = self.session.write(&self.name.secret, secret, self.own.as_ref().map_or(0, |own| own.version));
        let failed = |failure| {
            advise_audit(failure, &self.name.keyring).reworded(|text| format!("cannot store its key: {text}"))
        };
        self.own = Some(written.map_err(failed)?);
        Ok(())
    }

    fn confirm(&self) -> Result<key_use::ConfirmedKey> {
        let confirmed = self.session.confirm(&self.name.secret, self.stored());
        confirmed.map_err(|failure| {
            failure.reworded(|text| {
                format!("its key waits for the tenant's backup: {text}. If this lasts, an admin runs `keymesh status`")
            })
        })
    }

    /// Returns the secret with this key for a disk with this header.
    fn describing(&self, header: &OwnHeader, secret: &VolumeSecret) -> Result<VolumeSecret> {
        let key = secret.key()?;
        let copy = (!header.is_first_use).then(|| header.checked.to_copy(&self.cryptsetup, &key)).transpose()?;
        Ok(secret.with_header(copy))
    }

    /// Returns the secret that the header of a clone names, if it opens that header.
    fn source(&self, header: &OwnHeader) -> Result<VolumeSecret> {
        let (SecretName { keyring, secret }, worker) = (&header.names, self.volume.worker);
        let about = |text: &str| format!("it is a copy of the volume with the secret {secret} in {keyring}, {text}");
        if !worker.config.keyring.contains(keyring) {
            return Err(Failure::refused(about("which is no keyring of this cluster; copy its files to a new claim")));
        }
        let read = match *keyring == self.name.keyring {
            true => self.session.read(secret),
            false => worker.gateways.log_in(keyring, self.token).and_then(|session| session.read(secret)),
        };
        let found = read.map_err(|failure| {
            let advice = match failure.kind == Kind::Refused && *keyring != self.name.keyring {
                true => format!(
                    ". An admin can let this namespace read all keys there: keymesh client add {keyring} NAME \
                     --kubernetes-namespace NAMESPACE --operations read --issuer CLUSTER --gateway GATEWAY..."
                ),
                false => String::new(),
            };
            failure.reworded(|text| about(&format!("and {text}{advice}")))
        })?;
        match found {
            Some(source) if self.fits(header, &source.secret)? => Ok(source.secret),
            Some(_) => Err(Failure::refused(about("whose key does not open it; restore it from another snapshot"))),
            None => Err(Failure::refused(about("which does not exist; `keymesh-rescue` may find it in a backup"))),
        }
    }

    fn open(&self, header: &OwnHeader, secret: &VolumeSecret) -> Result<()> {
        let how = Activation { read_only: self.access == Access::None, discard: false };
        Ok(header.checked.open_resizable(&self.cryptsetup, &self.volume.mapping, &secret.key()?, how)?)
    }

    fn make_file_system(&self) -> Result<()> {
        let options: &[&str] = match self.file_system {
            // Pods rarely run as root, for whom the reserve would be.
            FileSystem::Ext4 => &["-m", "0"],
            // Linux before 5.19 cannot mount it with this default of newer tools.
            FileSystem::Xfs => &["-i", "nrext64=0"],
        };
        let (volume, folder) = (self.volume, &self.volume.folder);
        // This path does not exist, so the root gets the usual owner and mode.
        let made = file_system::make(self.file_system, &volume.opened(), options, &folder.join("none"), folder);
        made.map_err(Failure::failed)
    }

    fn explain(&self, refusal: Refusal, content: &Content) -> Failure {
        let (device, SecretName { keyring, secret }) = (self.device.path.display(), &self.name);
        let found = match content {
            Content::Blank => "nothing",
            Content::Begun(found) | Content::Other(found) => found,
            Content::Header(_) => "a header",
        };
        let restore =
            format!("keymesh-csi header restore {device} --keyring {keyring} --secret {}", shell_word(secret));
        Failure::refused(match refusal {
            Refusal::OtherData => format!(
                "{device} is not formatted, because it contains {found}. Only blank disks are encrypted; create a new claim, and \
                 copy any data to it"
            ),
            Refusal::LostHeader => format!(
                "it was used before, but {device} has no header of it, and contains {found}. Check that the right disk is attached. \
                 If its header was destroyed, run on this node: {restore}"
            ),
            Refusal::LostSecret => format!(
                "{device} is encrypted, but its secret {secret} is not in {keyring}. No new key is created. If the keyring was \
                 renamed, restore its name; otherwise `keymesh-rescue` may find the secret in a backup"
            ),
            Refusal::WrongKey => format!(
                "its key does not open the header on {device}. Check that the right disk is attached. If its header is damaged, run \
                 on this node: {restore}"
            ),
            Refusal::NotFormatted => {
                "it has no file system yet, and is read-only here; first start a pod that may write to it".to_owned()
            }
        })
    }
}
