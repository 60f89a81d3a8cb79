//! Seals a seed to this machine's TPM, without any other program, so that it also works in an initramfs.
//!
//! The parent is derived from the endorsement hierarchy, because snapshots on Azure are reported to keep the storage hierarchy. Clearing
//! the TPM keeps that hierarchy's seed, too. No register counts, and both objects are exempt from lockouts. So neither an update nor
//! power cuts can lose the seed, and all programs with access to this TPM can open it.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, thread};

use keymesh_wire::secret::{Secret32, wipe_deep_stack_after};
use tpm2_protocol::basic::{TpmHandle, TpmUint16};
use tpm2_protocol::data::{
    Tpm2bPrivate, Tpm2bPublic, TpmAlgId, TpmEccCurve, TpmRc, TpmRcBase, TpmRh, TpmSt, TpmaObject, TpmsAuthCommand,
    TpmsEccParms, TpmsEccPoint, TpmsKeyedhashParms, TpmsSensitiveCreate, TpmtKeyedhashScheme, TpmtPublic, TpmtSymDef,
    TpmuKeyedhashScheme, TpmuPublicId, TpmuPublicParms, TpmuSymKeyBits, TpmuSymMode,
};
use tpm2_protocol::frame::{
    TpmCreateCommand, TpmCreatePrimaryCommand, TpmCreatePrimaryResponse, TpmCreateResponse, TpmFlushContextCommand,
    TpmFlushContextResponse, TpmFrame, TpmLoadCommand, TpmLoadResponse, TpmResponse, TpmUnmarshalBody,
    TpmUnsealCommand, TpmUnsealResponse, tpm_marshal_command,
};
use tpm2_protocol::{TpmError, TpmMarshal as _, TpmUnmarshal as _, TpmWriter};
use zeroize::Zeroizing;

use crate::system::NO_DEFAULT_ADDRESSES;

/// The kernel's device, which lets several programs use the TPM at once.
pub const DEVICE: &str = "/dev/tpmrm0";
/// This environment variable names another device, or the socket of an emulator.
const OTHER_DEVICE: &str = "KEYMESH_TPM";

/// Maximum size of a command or a response.
const FRAME_BYTES: usize = 4096;
/// Time for an emulator's response. The kernel has its own limits for a device.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of times that a command is sent to a busy TPM, and the pause between them.
const ATTEMPTS: u32 = 50;
const PAUSE: Duration = Duration::from_millis(100);

/// An error that prevented sealing or opening a seed.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the sealed key or the TPM's response is malformed: {0}")]
    Malformed(#[from] TpmError),
    #[error("it was sealed to another TPM, or is damaged")]
    OtherTpm,
    #[error("the TPM's endorsement hierarchy has a password, which keymesh does not support")]
    Password,
    #[error("the TPM answers {0}")]
    Refused(TpmRc),
}

/// Returns this machine's TPM, if it has one.
pub fn find_device() -> Option<PathBuf> {
    // Tests must not use the TPM of the machine that runs them.
    let usual = || {
        Some(DEVICE.into()).filter(|device| Path::new(device).exists() && env::var_os(NO_DEFAULT_ADDRESSES).is_none())
    };
    std::path::absolute(env::var_os(OTHER_DEVICE).or_else(usual)?).ok()
}

/// Seals a seed to the TPM at `device`, and tests that it opens again.
///
/// # Errors
/// [`SealError`].
pub fn seal(device: &Path, seed: &[u8; 32]) -> Result<Vec<u8>, SealError> {
    let sealed = wipe_deep_stack_after(|| -> Result<_, SealError> {
        let mut tpm = Tpm::connect(device)?;
        let scheme = TpmtKeyedhashScheme { scheme: TpmAlgId::Null, details: TpmuKeyedhashScheme::Null };
        let template = TpmtPublic {
            parameters: TpmuPublicParms::KeyedHash(TpmsKeyedhashParms { scheme }),
            unique: TpmuPublicId::KeyedHash(Default::default()),
            ..template(TpmAlgId::KeyedHash, TpmaObject::empty())
        };
        let command = TpmCreateCommand {
            handles: [tpm.parent()?],
            in_sensitive: TpmsSensitiveCreate { data: seed[..].try_into()?, ..Default::default() }.into(),
            in_public: template.into(),
            outside_info: Default::default(),
            creation_pcr: Default::default(),
        };
        let created: TpmCreateResponse = tpm.call(&command, TpmSt::Sessions)?;
        let mut bytes = vec![0; FRAME_BYTES];
        let mut writer = TpmWriter::new(&mut bytes);
        created.out_private.marshal(&mut writer)?;
        created.out_public.marshal(&mut writer)?;
        Ok(writer.as_bytes().to_vec())
    })?;
    open(device, &sealed).map(|_| sealed)
}

/// Opens the result of [`seal`].
///
/// # Errors
/// [`SealError`].
pub fn open(device: &Path, sealed: &[u8]) -> Result<Secret32, SealError> {
    wipe_deep_stack_after(|| {
        let (in_private, rest) = Tpm2bPrivate::unmarshal(sealed)?;
        let (in_public, _) = Tpm2bPublic::unmarshal(rest)?;
        let mut tpm = Tpm::connect(device)?;
        let command = TpmLoadCommand { handles: [tpm.parent()?], in_private, in_public };
        let TpmLoadResponse { handles, .. } = tpm.call(&command, TpmSt::Sessions)?;
        tpm.loaded.extend(handles);
        let opened: TpmUnsealResponse = tpm.call(&TpmUnsealCommand { handles }, TpmSt::Sessions)?;
        Secret32::try_build(|seed| {
            opened.out_data[..].try_into().map(|bytes| *seed = bytes).or(Err(SealError::OtherTpm))
        })
    })
}

fn template(object_type: TpmAlgId, further: TpmaObject) -> TpmtPublic {
    let always = TpmaObject::FIXED_TPM | TpmaObject::FIXED_PARENT | TpmaObject::USER_WITH_AUTH | TpmaObject::NO_DA;
    TpmtPublic { object_type, name_alg: TpmAlgId::Sha256, object_attributes: always | further, ..Default::default() }
}

trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

/// A connection to a TPM, which unloads its objects in the end.
struct Tpm {
    stream: Box<dyn Stream>,
    loaded: Vec<TpmHandle>,
}

impl Tpm {
    /// Opens the kernel's device, or the socket of an emulator.
    fn connect(device: &Path) -> io::Result<Self> {
        let kind = device.metadata()?.file_type();
        let stream: Box<dyn Stream> = if kind.is_socket() {
            let socket = UnixStream::connect(device)?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            Box::new(socket)
        } else if kind.is_char_device() {
            Box::new(File::options().read(true).write(true).open(device)?)
        } else {
            return Err(io::Error::other("this is neither a device nor a socket"));
        };
        Ok(Self { stream, loaded: Vec::new() })
    }

    /// Derives the parent, which is the same each time. A change of this template loses all sealed keys.
    fn parent(&mut self) -> Result<TpmHandle, SealError> {
        let symmetric = TpmtSymDef {
            algorithm: TpmAlgId::Aes,
            key_bits: TpmuSymKeyBits::Aes(TpmUint16::new(128)),
            mode: TpmuSymMode::Aes(TpmAlgId::Cfb),
        };
        let (scheme, kdf) = Default::default();
        let template = TpmtPublic {
            parameters: TpmuPublicParms::Ecc(TpmsEccParms { symmetric, scheme, curve_id: TpmEccCurve::NistP256, kdf }),
            unique: TpmuPublicId::Ecc(TpmsEccPoint::default()),
            ..template(TpmAlgId::Ecc, TpmaObject::SENSITIVE_DATA_ORIGIN | TpmaObject::RESTRICTED | TpmaObject::DECRYPT)
        };
        let (handles, in_public) = ([TpmHandle::new(TpmRh::Endorsement as u32)], template.into());
        let command = TpmCreatePrimaryCommand { handles, in_public, ..Default::default() };
        let TpmCreatePrimaryResponse { handles: [parent], .. } = self.call(&command, TpmSt::Sessions)?;
        self.loaded.push(parent);
        Ok(parent)
    }

    /// Sends a command. With [`TpmSt::Sessions`], its handle gets the empty password.
    fn call<R: TpmUnmarshalBody>(&mut self, command: &impl TpmFrame, tag: TpmSt) -> Result<R, SealError> {
        let password = TpmsAuthCommand { session_handle: TpmHandle::new(TpmRh::Pw as u32), ..Default::default() };
        let [mut sent, mut received] = [(); 2].map(|()| Zeroizing::new(vec![0; FRAME_BYTES]));
        let mut writer = TpmWriter::new(&mut sent);
        tpm_marshal_command(command, tag, (tag == TpmSt::Sessions).then_some(password).as_slice(), &mut writer)?;
        let mut attempts = 1..ATTEMPTS;
        loop {
            self.stream.write_all(writer.as_bytes())?;
            // Each response arrives in one piece.
            let length = self.stream.read(&mut received)?;
            let response = TpmResponse::cast(&received[..length])?;
            let code = response.rc()?;
            match code.base() {
                TpmRcBase::Success => return Ok(response.unmarshal()?),
                TpmRcBase::Retry | TpmRcBase::Testing | TpmRcBase::Yielded if attempts.next().is_some() => {
                    thread::sleep(PAUSE)
                }
                TpmRcBase::Integrity => return Err(SealError::OtherTpm),
                TpmRcBase::BadAuth => return Err(SealError::Password),
                _ => return Err(SealError::Refused(code)),
            }
        }
    }
}

impl Drop for Tpm {
    // A TPM has space for three objects, and only the kernel frees it automatically.
    fn drop(&mut self) {
        for flush_handle in std::mem::take(&mut self.loaded) {
            let command = TpmFlushContextCommand { handles: [], flush_handle };
            let _ = self.call::<TpmFlushContextResponse>(&command, TpmSt::NoSessions);
        }
    }
}
