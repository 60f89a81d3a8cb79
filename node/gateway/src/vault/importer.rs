//! Copies a mount of a Vault server to a gateway, as a client of both.
//!
//! Guarantees: nothing changes in Vault. At the gateway, nothing is replaced or deleted; an entry that differs is reported and
//! left alone. An entry counts as copied only after it was compared. There is no state besides the two servers, so a
//! repetition continues where the last run ended. Reports contain names, but no values.

mod keys;
mod report;
mod secrets;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keymesh_wire::printable::list_words;
use serde::Deserialize;
use serde_json::json;

pub(crate) use self::report::Report;
pub use self::report::{Entry, Status};
pub use self::server::Server;
pub use super::connection::Address;
use super::mounts::{self, Engine};
use super::request::{Path, Verb};
use crate::service::OBJECT_NAME_BYTES;

/// The pauses before further attempts after a temporary failure.
pub const PAUSES: [Duration; 4] =
    [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(8), Duration::from_secs(18)];
/// The maximum number of names in an import, as in a keyring.
const MAX_NAMES: usize = 100_000;

/// The reason why an entry, or the whole mount, is not copied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The gateway has something else under this name.
    #[error("{0}")]
    Differs(String),
    /// The entry cannot be exported, or keymesh cannot store it.
    #[error("{0}")]
    Unsupported(String),
    /// A server refuses a request, or its response is invalid.
    #[error("{0}")]
    Failed(String),
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("the gateway's client has used up its hourly limit; raise it with `keymesh client add --hourly`")]
    Throttled,
}

/// The servers and mounts of an import.
pub struct Import {
    pub vault: Server,
    pub gateway: Server,
    /// The mount in Vault, without slashes at its ends.
    pub from_mount: String,
    pub to_mount: String,
    /// Names of secrets or keys, and directories with a slash at the end; empty for all.
    pub only: Vec<String>,
    pub is_dry_run: bool,
    /// Usually [`PAUSES`].
    pub pauses: &'static [Duration],
}

/// The facts about one entry that outlast a failed attempt.
#[derive(Default)]
struct Findings {
    /// True if the gateway lacked something.
    was_missing: bool,
    notes: BTreeSet<String>,
}

/// A prepared import.
struct Run<'i> {
    import: &'i Import,
    engine: Engine,
    /// The settings of a mount of version 2, which apply to all its secrets. Absent if the token may not read them.
    defaults: Option<secrets::Settings>,
    /// True if a dry run left out the mount's declaration. The gateway then has no secrets there.
    is_undeclared: bool,
}

impl Import {
    /// Copies and compares all entries. `progress` gets the number of each finished one, the total, and the result.
    ///
    /// # Errors
    /// [`ImportError`] if the import cannot start. Later errors are in the report.
    pub async fn run(&self, mut progress: impl FnMut(usize, usize, &Entry)) -> Result<Report, ImportError> {
        let run = self.prepare().await?;
        let names = run.names().await?;
        let total = names.len();
        let mut report = Report::new(self, total);
        for (name, listed) in names {
            let mut findings = Findings::default();
            let outcome = match listed {
                Ok(()) => self.with_retries(async || run.copy(&name, &mut findings).await).await,
                Err(error) => Err(error),
            };
            let status = match &outcome {
                Ok(()) if !findings.was_missing => Status::Equal,
                Ok(()) if self.is_dry_run => Status::Missing,
                Ok(()) => Status::Copied,
                Err(ImportError::Differs(_)) => Status::Differs,
                Err(ImportError::Unsupported(_)) => Status::Unsupported,
                Err(ImportError::Failed(_)) => Status::Failed,
                Err(error @ (ImportError::Unavailable(_) | ImportError::Throttled)) => {
                    report.stopped = Some(format!("at {name}: {error}"));
                    break;
                }
            };
            let reason = outcome.err().map(|error| error.to_string());
            let entry = Entry { name, status, reason, notes: Vec::from_iter(findings.notes) };
            progress(report.entries.len() + 1, total, &entry);
            report.add(entry);
        }
        Ok(report)
    }

    /// Repeats all of `work` after a temporary failure, because a write may have taken effect nevertheless.
    async fn with_retries<T>(&self, mut work: impl AsyncFnMut() -> Result<T, ImportError>) -> Result<T, ImportError> {
        for pause in self.pauses {
            match work().await {
                Err(ImportError::Unavailable(reason)) => {
                    tracing::warn!("{reason}; next attempt in {} s", pause.as_secs());
                    tokio::time::sleep(*pause).await;
                }
                outcome => return outcome,
            }
        }
        work().await
    }

    async fn prepare(&self) -> Result<Run<'_>, ImportError> {
        check_path(&self.from_mount)?;
        check_path(&self.to_mount)?;
        let engine = self.engine().await?;
        let defaults = match engine {
            Engine::Kv2 => self.vault.read_if_permitted(&format!("{}/config", self.from_mount)).await?,
            Engine::Kv1 | Engine::Transit => None,
        };
        let is_undeclared = self.prepare_gateway(engine).await?;
        Ok(Run { import: self, engine, defaults, is_undeclared })
    }

    /// Returns the engine of the mount in Vault.
    async fn engine(&self) -> Result<Engine, ImportError> {
        #[derive(Deserialize)]
        struct Described {
            path: String,
            #[serde(rename = "type")]
            kind: String,
            options: Option<BTreeMap<String, String>>,
        }
        let mount = &self.from_mount;
        // Unlike `sys/mounts`, every token with a right in the mount can read this path.
        let Described { path, kind, options } =
            self.vault.read_existing(&format!("sys/internal/ui/mounts/{mount}")).await?;
        if path.strip_suffix('/') != Some(mount.as_str()) {
            return Err(ImportError::Unsupported(format!(
                "`{mount}` is a path in the mount `{path}`; name that mount, and select a part with --only"
            )));
        }
        match (kind.as_str(), options.unwrap_or_default().get("version").map(String::as_str)) {
            ("kv" | "generic", Some("2")) => Ok(Engine::Kv2),
            ("kv" | "generic", None | Some("" | "1")) => Ok(Engine::Kv1),
            ("transit", _) => Ok(Engine::Transit),
            _ => Err(ImportError::Unsupported(format!(
                "`{mount}` has the engine `{kind}`; only `kv` and `transit` can be imported"
            ))),
        }
    }

    /// Checks the client's rights and the gateway's mount, and declares that if necessary. Returns true if a dry run leaves out
    /// a declaration that changes the engine.
    async fn prepare_gateway(&self, engine: Engine) -> Result<bool, ImportError> {
        #[derive(Deserialize)]
        struct Target {
            declared: bool,
            version: Option<u8>,
            operations: BTreeMap<String, bool>,
        }
        let mount = &self.to_mount;
        let parts: Vec<&str> = mount.split('/').collect();
        let unfit =
            |why: &str| ImportError::Unsupported(format!("`{mount}` {why}; choose another name with --to-mount"));
        let probe = [&parts[..], &["data"]].concat();
        let is_reserved = matches!(parts[0], "auth" | "sys" | "identity" | "cubbyhole");
        if is_reserved || mounts::split_as(&probe, Engine::Kv2).is_none_or(|(_, found, _)| found.as_str() != mount) {
            return Err(unfit("contains a word of Vault's API"));
        }
        let target: Target = self.gateway.read(&format!("sys/import/{}", parts[0])).await?.ok_or_else(|| {
            ImportError::Unsupported("the server at --to has no `sys/import`; name a gateway, or update it".to_owned())
        })?;
        let needed: &[&str] =
            if engine == Engine::Transit { &["write", "encrypt", "decrypt"] } else { &["read", "write"] };
        let lacking = needed.iter().filter(|operation| target.operations.get(**operation) != Some(&true));
        let lacking: Vec<String> = lacking.map(|operation| format!("`{operation}`")).collect();
        if !lacking.is_empty() {
            return Err(ImportError::Unsupported(format!(
                "the gateway's client lacks {}; change that with `keymesh client add --operations`",
                list_words(&lacking)
            )));
        }
        let version = match engine {
            Engine::Transit if target.version == Some(1) || Engine::usual(parts[0]) == Engine::Kv1 => {
                return Err(unfit("cannot have transit keys at the gateway"));
            }
            Engine::Transit => return Ok(false),
            Engine::Kv1 => 1,
            Engine::Kv2 => 2,
        };
        let is_other = target.version != Some(version);
        if is_other {
            let root = if target.version == Some(1) { mount.clone() } else { format!("{mount}/metadata") };
            // A declaration applies to the first part, and so to other mounts, too.
            if target.declared || parts.len() > 1 || !self.gateway.list(&root).await?.is_empty() {
                return Err(unfit("has another engine at the gateway"));
            }
        }
        // An undeclared mount of version 1 refuses paths that look like version 2.
        if !self.is_dry_run && !target.declared && parts.len() == 1 && (is_other || version == 1) {
            let declaration = json!({ "type": "kv", "options": { "version": version.to_string() } });
            self.gateway.write(&format!("sys/mounts/{mount}"), &declaration).await?;
        }
        Ok(self.is_dry_run && is_other)
    }
}

impl Run<'_> {
    /// Returns the selected names, and the directories that cannot be listed with the reason.
    async fn names(&self) -> Result<BTreeMap<String, Result<(), ImportError>>, ImportError> {
        let Import { vault, from_mount, only, .. } = self.import;
        let area = match self.engine {
            Engine::Kv1 => "",
            Engine::Kv2 => "metadata/",
            Engine::Transit => "keys/",
        };
        let mut names = BTreeMap::new();
        let mut open = if only.is_empty() { vec![String::new()] } else { only.clone() };
        let mut seen = open.len();
        while let Some(name) = open.pop() {
            // The limit on a name also limits the depth of directories.
            let checked = if name.is_empty() { Ok(()) } else { self.check_name(&name) };
            if checked.is_err() || !(name.is_empty() || name.ends_with('/')) {
                names.insert(name, checked);
                continue;
            }
            let directory = format!("{from_mount}/{area}{name}");
            match self.import.with_retries(async || vault.list(&directory).await).await {
                Ok(found) if found.is_empty() && only.contains(&name) => {
                    names.insert(name, Err(ImportError::Failed("Vault has nothing in this directory".to_owned())));
                }
                Ok(found) => {
                    seen += found.len();
                    open.extend(found.iter().map(|below| format!("{name}{below}")));
                }
                Err(error @ ImportError::Failed(_)) if !name.is_empty() => drop(names.insert(name, Err(error))),
                Err(error) => return Err(error),
            }
            if seen > MAX_NAMES {
                return Err(ImportError::Unsupported(format!(
                    "the mount has more than {MAX_NAMES} names; divide it between keyrings with --only"
                )));
            }
        }
        Ok(names)
    }

    /// Checks that the gateway can store something under a name, or in a directory.
    fn check_name(&self, name: &str) -> Result<(), ImportError> {
        let path = format!("{}/{}", self.import.to_mount, name.strip_suffix('/').unwrap_or(name));
        let prefix = if self.engine == Engine::Transit { "transit/" } else { "kv/" };
        let limit = OBJECT_NAME_BYTES - prefix.len();
        if path.len() > limit {
            return Err(ImportError::Unsupported(format!(
                "the name has {} bytes with the mount, and the limit is {limit}; rename it in Vault",
                path.len()
            )));
        }
        check_path(&path)?;
        let segments: Vec<&str> = path.split('/').collect();
        let is_misread = matches!(mounts::split(&segments), Some((Engine::Transit, _, [area, ..])) if *area != "keys")
            || mounts::split_as(&segments, Engine::Kv1).is_some_and(|(_, mount, _)| mount.as_str() != segments[0]);
        if self.engine == Engine::Kv1 && is_misread {
            return Err(ImportError::Unsupported(
                "a part of the path is a word of the gateway's API, such as `encrypt`; rename the secret in Vault, or \
                 choose a mount whose name starts with `kv1-`"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    async fn copy(&self, name: &str, findings: &mut Findings) -> Result<(), ImportError> {
        match self.engine {
            Engine::Kv1 => self.copy_plain(name, findings).await,
            Engine::Kv2 => self.copy_versioned(name, findings).await,
            Engine::Transit => self.copy_key(name, findings).await,
        }
    }
}

/// Checks that a path means the same for Vault and the gateway.
fn check_path(path: &str) -> Result<(), ImportError> {
    Path::parse(&format!("/v1/{}", super::connection::encode(path)), Verb::Write).map(drop).map_err(|_| {
        ImportError::Unsupported(format!("`{path}` has an empty part, `.`, `..` or a control character; rename it"))
    })
}
