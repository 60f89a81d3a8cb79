//! `keymesh-csi header restore`: rebuilds a destroyed header from the volume's secret. It needs no cluster and no gateway.

use std::io::{self, IsTerminal as _, Read as _};
use std::path::PathBuf;

use clap::Args;
use keymesh_agent::device;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::header_copy::matching::{Disk, Match};
use keymesh_wire::text;
use serde::Deserialize as _;
use serde_json::Value;

use super::Report;
use crate::failure::{Failure, Result};
use crate::keys::VolumeSecret;
use crate::volume::disk::SecretName;

const INPUT_BYTES: u64 = 64 * 1024;
const SOURCES: &str = "pipe in the secret's JSON from `keymesh-rescue open --secret` or `vault kv get -format=json`";

#[derive(Debug, Args)]
pub struct Restore {
    /// The volume's disk, or a file with its image
    device: PathBuf,
    /// Let the header name this keyring, as the pod's event does
    #[arg(long, value_name = "PATH")]
    keyring: String,
    /// Let the header name this secret, as the pod's event does
    #[arg(long, value_name = "DRIVER/VOLUME")]
    secret: String,
}

impl Restore {
    pub fn run(self) -> Result<Report> {
        let (secret, device, shown) = (read_secret()?, &self.device, self.device.display());
        let copy = secret.header()?.ok_or_else(|| {
            Failure::refused(
                "the secret has no header, so no pod has used its volume; name a later version, or create a new claim",
            )
        })?;
        if let Some(by) = device::in_use(device).map_err(Failure::io("write to", device))? {
            return Err(Failure::refused(format!("{shown} is in use: {by}")));
        }
        // The id in a header's remains proves nothing if the data does not fit.
        if Disk::open(device).map_err(Failure::io("read", device))?.matches(&copy) != Match::Data {
            return Err(Failure::refused(format!(
                "the secret decrypts nothing on {shown}, which stays unchanged; check that both belong to the same volume"
            )));
        }
        let token = SecretName { keyring: self.keyring, secret: self.secret }.token();
        copy.rebuild_for_gateway(&Cryptsetup::find()?, device, &secret.key()?, &token)?;
        Ok(Report::of(format!("{shown} has its header again; kubelet mounts it at its next attempt")))
    }
}

fn read_secret() -> Result<VolumeSecret> {
    if io::stdin().is_terminal() {
        return Err(Failure::refused(format!("standard input is a terminal; {SOURCES}")));
    }
    let mut bytes = Vec::new();
    io::stdin().take(INPUT_BYTES).read_to_end(&mut bytes).map_err(Failure::io("read", "standard input".as_ref()))?;
    // The parser's error can quote the key.
    let json = text::decode(&bytes).ok().and_then(|text| serde_json::from_str::<Value>(&text).ok());
    let secret = json.and_then(|json| VolumeSecret::deserialize(json.pointer("/data/data").unwrap_or(&json)).ok());
    secret.ok_or_else(|| Failure::refused(format!("standard input is not the secret of a volume; {SOURCES}")))
}
