//! Copies and compares the secrets of the key-value engine.

use std::collections::BTreeMap;

use keymesh_client::system::wall;
use keymesh_wire::ids::VersionId;
use keymesh_wire::time::Millis;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::server::Server;
use super::{Findings, ImportError, Run};
use crate::service::{ATTRIBUTE_BYTES, VALUE_BYTES};
use crate::vault::imports::parse_time;
use crate::vault::record::{self, Record, ValueRef, Versioned};
use crate::vault::secret::MAX_VERSIONS;

/// The fields of a secret, undecoded, so that numbers keep all their digits.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Data(BTreeMap<String, Box<RawValue>>);

impl PartialEq for Data {
    fn eq(&self, other: &Self) -> bool {
        let text = |value: &RawValue| serde_json::from_str::<String>(value.get()).ok();
        // Programs escape different characters in texts.
        let is_same = |one: &RawValue, other: &RawValue| {
            one.get() == other.get() || text(one).is_some_and(|one| Some(one) == text(other))
        };
        self.0.keys().eq(other.0.keys())
            && self.0.values().zip(other.0.values()).all(|(one, other)| is_same(one, other))
    }
}

impl Data {
    fn check_size(&self, what: &str) -> Result<(), ImportError> {
        match serde_json::to_vec(self).map_or(usize::MAX, |json| json.len()) {
            ..=VALUE_BYTES => Ok(()),
            len => Err(ImportError::Unsupported(format!(
                "{what} has {len} bytes as JSON, and the limit is {VALUE_BYTES}; divide it, or keep it elsewhere"
            ))),
        }
    }
}

/// The settings of a secret or a mount, as in Vault's API.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Settings {
    max_versions: u32,
    cas_required: bool,
    #[serde(default)]
    delete_version_after: String,
    custom_metadata: Option<BTreeMap<String, String>>,
}

impl Settings {
    fn parse(&self) -> Result<record::Settings, ImportError> {
        let delete_after = match self.delete_version_after.as_str() {
            "" => 0,
            text => text.parse().map(|after: Millis| after.0 / 1000).map_err(|_| {
                ImportError::Unsupported(format!("delete_version_after is `{text}`; set it to whole seconds in Vault"))
            })?,
        };
        let custom = self.custom_metadata.clone().unwrap_or_default();
        Ok(record::Settings { max_versions: self.max_versions, cas_required: self.cas_required, delete_after, custom })
    }

    fn of(settings: &record::Settings) -> Self {
        Self {
            max_versions: settings.max_versions,
            cas_required: settings.cas_required,
            delete_version_after: format!("{}s", settings.delete_after),
            custom_metadata: Some(settings.custom.clone()),
        }
    }
}

#[derive(Deserialize)]
struct Metadata {
    current_version: u32,
    versions: Option<BTreeMap<u32, State>>,
    #[serde(flatten)]
    settings: Settings,
}

#[derive(Deserialize)]
struct State {
    deletion_time: String,
    destroyed: bool,
}

/// A version, as `sys/import` accepts it.
#[derive(Serialize)]
struct Version {
    version: u32,
    /// Absent if Vault does not return it.
    data: Option<Data>,
    destroyed: bool,
    deletion_time: String,
}

/// A secret of version 2, as the gateway should have it.
struct Original {
    latest: u32,
    /// Oldest first, without gaps.
    versions: Vec<Version>,
    settings: record::Settings,
}

impl Run<'_> {
    pub(super) async fn copy_plain(&self, name: &str, findings: &mut Findings) -> Result<(), ImportError> {
        let import = self.import;
        let original: Data = import.vault.read_existing(&format!("{}/{name}", import.from_mount)).await?;
        original.check_size("the secret")?;
        let path = format!("{}/{name}", import.to_mount);
        let mut copy = if self.is_undeclared { None } else { import.gateway.read::<Data>(&path).await? };
        if copy.is_none() {
            findings.was_missing = true;
            if import.is_dry_run {
                return Ok(());
            }
            import.gateway.write(&path, &original).await?;
            copy = Some(import.gateway.read_existing(&path).await?);
        }
        if copy == Some(original) { Ok(()) } else { Err(differs("the gateway has another value")) }
    }

    pub(super) async fn copy_versioned(&self, name: &str, findings: &mut Findings) -> Result<(), ImportError> {
        #[derive(Serialize)]
        struct NewVersion<'a> {
            #[serde(flatten)]
            version: &'a Version,
            #[serde(flatten)]
            settings: &'a Settings,
        }
        let (gateway, mount) = (&self.import.gateway, &self.import.to_mount);
        let original = self.original(name, findings).await?;
        let present = if self.is_undeclared { None } else { self.compare(name, &original, 0).await? };
        if present == Some(original.latest) {
            return Ok(());
        }
        findings.was_missing = true;
        if self.import.is_dry_run {
            return Ok(());
        }
        let (settings, present) = (&Settings::of(&original.settings), present.unwrap_or_default());
        if original.versions.is_empty() {
            gateway.write(&format!("{mount}/metadata/{name}"), settings).await?;
        }
        for version in original.versions.iter().filter(|version| version.version > present) {
            match gateway.write(&format!("sys/import/{mount}/data/{name}"), &NewVersion { version, settings }).await {
                // An earlier attempt can take effect late. The next comparison shows whether it was that.
                Err(ImportError::Differs(reason)) => return Err(ImportError::Unavailable(reason)),
                written => written?,
            }
        }
        if self.compare(name, &original, present).await? == Some(original.latest) {
            Ok(())
        } else {
            Err(ImportError::Unavailable("the gateway does not show all versions that it accepted".to_owned()))
        }
    }

    /// Reads a secret from Vault, and checks that all of it fits.
    async fn original(&self, name: &str, findings: &mut Findings) -> Result<Original, ImportError> {
        let (vault, mount) = (&self.import.vault, &self.import.from_mount);
        let metadata: Metadata = vault.read_existing(&format!("{mount}/metadata/{name}")).await?;
        let (latest, states) = (metadata.current_version, metadata.versions.unwrap_or_default());
        let numbers = states.keys().next().map_or(1, |oldest| *oldest).max(1)..=latest;
        let count = numbers.size_hint().0;
        if count > MAX_VERSIONS as usize {
            return Err(ImportError::Unsupported(format!(
                "it has {count} versions, and the limit is {MAX_VERSIONS}; lower max_versions in Vault and write a version"
            )));
        }
        let settings = self.effective(metadata.settings.parse()?, findings)?;
        check_size(&settings, count)?;
        let mut versions = Vec::new();
        for number in numbers {
            let state = states.get(&number);
            let deletion_time = state.map(|state| state.deletion_time.clone()).unwrap_or_default();
            let mut data = None;
            if state.is_some_and(|state| !state.destroyed) {
                data = read_version(vault, mount, name, number).await?;
                match &data {
                    Some(data) => data.check_size(&format!("version {number}"))?,
                    None if deletion_time.is_empty() => {
                        return Err(ImportError::Failed(format!(
                            "Vault lists version {number}, but does not return it; repeat the command"
                        )));
                    }
                    None => drop(findings.notes.insert(format!(
                        "version {number} is deleted in Vault, so its value is not copied and cannot be undeleted at the gateway"
                    ))),
                }
            }
            versions.push(Version { version: number, destroyed: data.is_none(), data, deletion_time });
        }
        Ok(Original { latest, versions, settings })
    }

    /// Combines the settings of a secret with those of its mount as Vault does, because the gateway's mounts have none.
    fn effective(&self, own: record::Settings, findings: &mut Findings) -> Result<record::Settings, ImportError> {
        let Some(mount) = &self.defaults else {
            let unread = format!(
                "the token may not read `{}/config`, so the mount's settings are not copied, and the gateway keeps up to \
                 {MAX_VERSIONS} versions",
                self.import.from_mount
            );
            findings.notes.insert(unread);
            // With a lower limit than the mount's, the next write would delete versions that Vault keeps.
            return Ok(record::Settings { max_versions: MAX_VERSIONS, ..own });
        };
        let mount = mount.parse()?;
        let max_versions = own.max_versions.max(mount.max_versions);
        if max_versions > MAX_VERSIONS {
            findings.notes.insert(format!("the gateway keeps {MAX_VERSIONS} versions, and Vault {max_versions}"));
        }
        let delete_after = [own.delete_after, mount.delete_after].into_iter().filter(|after| *after > 0).min();
        Ok(record::Settings {
            max_versions: max_versions.min(MAX_VERSIONS),
            cas_required: own.cas_required || mount.cas_required,
            delete_after: delete_after.unwrap_or_default(),
            custom: own.custom,
        })
    }

    /// Checks that the gateway's secret is the original or an earlier state of it, and returns the number of its newest version.
    /// The versions up to `compared` are known to be equal.
    async fn compare(&self, name: &str, original: &Original, compared: u32) -> Result<Option<u32>, ImportError> {
        let (gateway, mount) = (&self.import.gateway, &self.import.to_mount);
        let Some(copy) = gateway.read::<Metadata>(&format!("{mount}/metadata/{name}")).await? else { return Ok(None) };
        let (latest, states) = (copy.current_version, copy.versions.unwrap_or_default());
        let oldest = original.versions.first().map_or(0, |oldest| oldest.version);
        // Without a common version, nothing shows that it is the same secret.
        if latest > original.latest || (latest < oldest && (latest, oldest) != (0, 1)) {
            return Err(differs(&format!("the gateway has version {latest}, and Vault {}", original.latest)));
        }
        for version in
            original.versions.iter().filter(|version| version.version > compared && version.version <= latest)
        {
            let (number, data) = (version.version, read_version(gateway, mount, name, version.version).await?);
            let has_same_end = |state: &State| parse_time(&state.deletion_time) == parse_time(&version.deletion_time);
            let problem = match (&version.data, data) {
                (None, None) => continue,
                (None, Some(_)) => "is deleted only in Vault",
                (Some(_), None) => "is deleted only at the gateway",
                (Some(original), Some(copy)) if *original != copy => "has another value at the gateway",
                (Some(_), Some(_)) if states.get(&number).is_some_and(has_same_end) => continue,
                (Some(_), Some(_)) => "has another time of deletion at the gateway",
            };
            return Err(differs(&format!("version {number} {problem}")));
        }
        if copy.settings.parse()? != original.settings {
            return Err(differs("the gateway has other settings or custom metadata"));
        }
        Ok(Some(latest))
    }
}

/// Returns the data of a version; `None` if it is deleted or does not exist.
async fn read_version(server: &Server, mount: &str, name: &str, number: u32) -> Result<Option<Data>, ImportError> {
    #[derive(Deserialize)]
    struct Found {
        data: Data,
    }
    let found: Option<Found> = server.read_with(&format!("{mount}/data/{name}"), &format!("?version={number}")).await?;
    Ok(found.map(|found| found.data))
}

/// Checks that the attributes fit in the worst case, so that no secret remains half copied.
fn check_size(settings: &record::Settings, versions: usize) -> Result<(), ImportError> {
    let value = ValueRef::Is(VersionId::from_bytes([0; 16]));
    let versions = vec![record::Version { value, deleted: Some(wall()), destroyed: false }; versions.max(1)];
    let record = Versioned { latest: u32::MAX, versions, settings: settings.clone(), updated: wall() };
    Record::Versioned(record).to_bytes().map(drop).map_err(|_| {
        ImportError::Unsupported(format!(
            "its metadata exceeds {ATTRIBUTE_BYTES} bytes; shorten custom_metadata in Vault"
        ))
    })
}

fn differs(what: &str) -> ImportError {
    ImportError::Differs(format!("{what}; to copy the secret again, delete all of it at the gateway"))
}
