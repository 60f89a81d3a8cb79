//! Reads join files. Version 2 can have a fleet instead of a ticket, and a keyring for the machine's own keys.

use std::path::{Path, PathBuf};

use keymesh_access::RootPin;
use keymesh_agent::config::{Config, ConfigError, KeyName};
use keymesh_agent::metadata;
use keymesh_client::pins::Pins;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::evidence::kind_named;
use keymesh_wire::fleet::{FleetToJoin, OwnKeys};
use keymesh_wire::ids::{KeyId, MeshId, TenantId};
use keymesh_wire::name;
use keymesh_wire::request::Receipt;
use keymesh_wire::ticket::TicketFile;
use serde::Deserialize;

use crate::commands::evidence;
use crate::commands::failure::{Failure, Status};
use crate::commands::joined::{Joined, OwnKeyring, Record as _};
use crate::commands::options::WantedKey;
use crate::commands::report::path;
use crate::commands::settings::Settings;

/// The newest version of the file that this program reads.
const VERSION: u32 = 2;
pub(super) const MAX_BYTES: usize = 128 * 1024;

/// The reason why the custodians should accept the machine.
pub(super) enum Admission {
    Ticket(TicketFile),
    Fleet(FleetToJoin),
}

impl Admission {
    /// Returns the fleet, as `keymesh why` accepts it.
    pub fn fleet(&self) -> Option<String> {
        if let Self::Fleet(fleet) = self { Some(format!("fleet:{}", fleet.name)) } else { None }
    }
}

/// The bytes of a join file.
pub(in crate::commands) struct Source {
    file: PathBuf,
    pub content: Vec<u8>,
}

/// The file that `keymesh machine add` or `keymesh fleet add` writes.
#[derive(Deserialize)]
pub(super) struct JoinFile {
    /// The version of the format.
    keymesh_join: u32,
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub nodes: Vec<String>,
    /// Absent for a fleet.
    pub instance: Option<String>,
    /// Absent for a machine that only enrols, or creates its own keys.
    pub key: Option<DiskKey>,
    /// The keys of the other disks of a machine that was reinstalled.
    #[serde(default)]
    other_keys: Vec<DiskKey>,
    /// True if another agent has enrolled as this machine before, so its disks may have volumes.
    #[serde(default)]
    pub reinstalled: bool,
    /// Absent in the files of earlier versions.
    pub pins: Option<Pins>,
    /// The launch ticket, as base64.
    ticket: Option<String>,
    fleet: Option<FleetToJoin>,
    pub own_keys: Option<OwnKeys>,
}

#[derive(Deserialize)]
pub(super) struct DiskKey {
    pub id: KeyId,
    pub path: String,
    /// The public hash of the root of a quorum key.
    pub root_public: Option<RootPin>,
}

impl Source {
    pub fn read(file: &Path) -> Result<Self, Failure> {
        Ok(Self { file: file.to_owned(), content: evidence::read_file(file, "join file", MAX_BYTES)? })
    }

    pub fn is_reinstalled(&self, settings: &Settings) -> Result<bool, Failure> {
        Ok(self.parse()?.0.is_reinstalled(settings))
    }

    pub(super) fn parse(&self) -> Result<(JoinFile, Admission), Failure> {
        let wrong = |what: String| {
            Failure::new(
                Status::Usage,
                format!("{} is not a file from `keymesh machine add` or `keymesh fleet add`: {what}", path(&self.file)),
            )
        };
        let content = CarriedText::decode(&self.content)
            .map_err(|error| wrong(format!("{error}; a launch ticket is for `enrol --ticket`")))?;
        if content.expose_str().contains("\"keymesh_invitation\"") {
            return Err(wrong("it is an invitation, for `keymesh join` or `keymesh node join`".to_owned()));
        }
        let mut read: JoinFile = content.json().map_err(|damage| wrong(damage.to_string()))?;
        if !(1..=VERSION).contains(&read.keymesh_join) {
            return Err(wrong(format!("version is {}; this program reads versions 1 to {VERSION}", read.keymesh_join)));
        }
        read.pins.as_ref().map_or(Ok(()), Pins::check).map_err(wrong)?;
        read.keyring().map_err(wrong)?;
        let admission = read.take_admission().map_err(wrong)?;
        Ok((read, admission))
    }
}

impl JoinFile {
    /// Reads the nodes of a configuration and the pins next to it, as a file without an admission or keys.
    pub fn of_configuration(file: &Path) -> Result<Self, Failure> {
        let wrong = |what: String| {
            Failure::new(Status::Usage, format!("{what}; copy both files that `keymesh agent config` writes"))
        };
        #[derive(Deserialize)]
        struct Written {
            mesh: MeshId,
            tenant: TenantId,
            nodes: Vec<String>,
        }
        let text = keymesh_wire::text::read(file, MAX_BYTES).map_err(ConfigError::File)?;
        Config::parse(file, &text)?;
        let written = toml::from_str::<Written>(&text).ok().filter(|written| !written.nodes.is_empty());
        let Written { mesh, tenant, nodes } =
            written.ok_or_else(|| wrong(format!("{} needs `mesh`, `tenant` and `nodes`", path(file))))?;
        let place = Pins::path(file);
        let pins = Pins::read(&place).map_err(|error| Failure::new(Status::Usage, error.to_string()))?;
        if pins.as_ref().is_none_or(|pins| pins.tenant != tenant) {
            return Err(wrong(format!("{} is missing, or belongs to another tenant", path(&place))));
        }
        if pins.as_ref().is_some_and(|pins| pins.contradicts(&text)) {
            return Err(wrong(format!("{} and {} were written for different nodes", path(file), path(&place))));
        }
        Ok(Self {
            keymesh_join: VERSION,
            mesh,
            tenant,
            nodes,
            pins,
            instance: None,
            key: None,
            other_keys: Vec::new(),
            reinstalled: false,
            ticket: None,
            fleet: None,
            own_keys: None,
        })
    }

    /// Returns true if this file or the mesh has said that the machine was reinstalled.
    pub fn is_reinstalled(&self, settings: &Settings) -> bool {
        self.reinstalled || Joined::read(settings).is_ok_and(|joined| joined.is_reinstalled)
    }

    fn take_admission(&mut self) -> Result<Admission, String> {
        match (self.fleet.take(), self.ticket.take(), &self.instance) {
            (None, Some(ticket), Some(_)) => TicketFile::read(ticket.into_bytes())
                .map(Admission::Ticket)
                .map_err(|error| format!("`ticket` is {error}")),
            (Some(fleet), ..) if !name::is_valid(&fleet.name) => Err("`fleet.name` is not a name".to_owned()),
            (Some(fleet), ..) if !kind_named(&fleet.provider).is_some_and(metadata::issues_evidence) => {
                Err("`fleet.provider` must be aws, gcp or azure".to_owned())
            }
            (Some(fleet), None, None) => Ok(Admission::Fleet(fleet)),
            _ => Err("it needs either `fleet`, or `instance` and `ticket`".to_owned()),
        }
    }

    /// Returns the keyring for the machine's own keys.
    pub fn keyring(&self) -> Result<Option<OwnKeyring>, String> {
        let Some(OwnKeys { keyring, path, root_public }) = self.own_keys.clone() else { return Ok(None) };
        let root = root_public.parse().map_err(|error| format!("`own_keys.root_public`: {error}"))?;
        let written = self.pins.as_ref().ok_or("`own_keys` needs `pins`")?.written;
        Ok(Some(OwnKeyring { id: keyring, path, root, written }))
    }

    pub fn ensure_same_tenant(&self, known: &Config, config: &Path) -> Result<(), Failure> {
        if (known.mesh, known.tenant) == (Some(self.mesh), Some(self.tenant)) {
            return Ok(());
        }
        let text = format!("{} is not for this mesh and tenant; move it away, or pass --config FILE", path(config));
        Err(Failure::new(Status::Refused, text))
    }

    pub fn keys(&self) -> impl Iterator<Item = &DiskKey> {
        self.key.iter().chain(&self.other_keys)
    }

    /// Returns the request for the disk's key. Pins have all roots, so they also cover a rotation since the file was written.
    pub fn wanted(&self, key: &DiskKey) -> WantedKey {
        let (key, root_public) = (KeyName::Id(key.id), key.root_public.filter(|_| self.pins.is_none()));
        WantedKey { key, key_version: None, class: None, root_public, receipt: Receipt::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_carried_file_is_read_or_its_damage_is_named() {
        let ticket = TicketFile { ticket: vec![1; 90], bearer: Some(vec![4; 32]), sealed: None };
        let ticket = data_encoding::BASE64.encode(&keymesh_wire::codec::encode(&ticket));
        let (mesh, tenant) = (MeshId::from_bytes([1; 32]), TenantId::from_bytes([2; 32]));
        let file = json!({
            "keymesh_join": 1, "mesh": mesh, "tenant": tenant, "nodes": [], "instance": "join:a", "ticket": ticket
        });
        let (clean, folder) = (format!("{file:#}"), tempfile::tempdir().expect("a folder"));
        let read = |text: &str| {
            let saved = folder.path().join("a.join");
            fs::write(&saved, text).expect("written");
            Source::read(&saved).and_then(|source| source.parse()).map_err(|failure| failure.text).map(
                |(_, admission)| match admission {
                    Admission::Ticket(ticket) => ticket.bearer.clone(),
                    Admission::Fleet(_) => None,
                },
            )
        };
        for text in [
            format!("> {}", clean.replace('\n', "\n> ")),
            format!("```{clean}```"),
            json!(clean).to_string(),
            clean.replace(&ticket, &format!("{}\n{}", &ticket[..60], &ticket[60..])),
        ] {
            assert_eq!(read(&text), Ok(Some(vec![4; 32])), "{text}");
        }
        for (text, cause) in [
            (clean[..clean.len() - 9].to_owned(), "its end is missing"),
            (clean.replace(&ticket, &format!("{}…", &ticket[..60])), "replaced by dots"),
            (clean.replace(&ticket, &ticket[..60]), "cut short"),
        ] {
            let error = read(&text).expect_err(cause);
            assert!(error.contains(cause) && !error.contains(&ticket[..20]), "{error}");
        }
    }

    #[test]
    fn the_faulty_field_of_a_file_for_a_fleet_is_named() {
        let (id, folder) = (|kind: &str| format!("{kind}{}", "1".repeat(64)), tempfile::tempdir().expect("a folder"));
        let keyring = keymesh_wire::ids::KeyringId::from_bytes([1; 32]);
        let file = json!({
            "keymesh_join": 2, "mesh": id("mesh_"), "tenant": id("ten_"), "nodes": [], "ticket": null,
            "fleet": { "name": "web", "provider": "gcp" }, "own_keys": { "keyring": keyring, "path": "a/b", "root_public": id("") },
            "pins": { "keymesh_pins": 1, "tenant": id("ten_"), "written": 1, "roots": [], "lessees": [], "leased_keys": [], "quorum_keys": [] },
        });
        let read = |pointer: &str, value| {
            let (mut file, saved) = (file.clone(), folder.path().join("web.join"));
            *file.pointer_mut(pointer).expect(pointer) = value;
            fs::write(&saved, file.to_string()).expect("written");
            Source::read(&saved).and_then(|source| source.parse()).map(drop).map_err(|failure| failure.text)
        };
        assert_eq!(read("/fleet/provider", json!("azure")), Ok(()));
        for (pointer, value, cause) in [
            ("/keymesh_join", json!(3), "version is 3"),
            ("/fleet", json!(null), "either"),
            ("/ticket", json!("AAAA"), "either"),
            ("/fleet/name", json!("a b"), "`fleet.name`"),
            ("/fleet/provider", json!("tpm"), "`fleet.provider`"),
            ("/own_keys/root_public", json!("12"), "`own_keys.root_public`"),
            ("/pins", json!(null), "`pins`"),
        ] {
            assert!(read(pointer, value).is_err_and(|error| error.contains(cause)), "{pointer}");
        }
    }
}
