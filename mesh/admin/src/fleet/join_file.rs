//! The file that `keymesh-agent join` reads on every machine of a fleet. It has no secret, and is one line of their user data.

use std::path::{Path, PathBuf};
use std::{fmt, fs};

use keymesh_advisor::fleets::Obstacle;
use keymesh_advisor::partial_state::PartialState;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::pins::Pins;
use keymesh_wire::body::{FleetCloud, NewFleet};
use keymesh_wire::fleet::{FleetToJoin, OwnKeys};
use keymesh_wire::ids::{MeshId, TenantId};
use keymesh_wire::text;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::permit;
use super::user_data::{Template, advice, existing};
use crate::error::AdminError;
use crate::session::change_set::BaseState as _;
use crate::session::env::Env;
use crate::session::partial_tenant::excerpts;
use crate::text::Render;
use crate::text::format::path_text;
use crate::text::view::View;
use crate::ticket::{JOIN_FILE_BYTES, own_keys};
use crate::warning::WarningKind;
use crate::{agent, generated};

/// The version of the file format.
const VERSION: u32 = 2;
/// The size above which the file leaves little of the 16 KB that AWS has for user data.
const LARGE_BYTES: usize = 12 * 1024;

/// What a fleet's rule of inheritance means for new disks.
pub(super) const NO_NEW_DISKS: &str = "disks move in this fleet, so its machines ignore --new-disk and --temporary-disk for a disk of \
    random bytes, such as a new encrypted EBS volume; a person formats it with `keymesh-agent disk format`";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Content {
    keymesh_join: u32,
    mesh: MeshId,
    tenant: TenantId,
    /// The doors of nodes, as `ZONE=ADDRESS`.
    nodes: Vec<String>,
    pins: Pins,
    fleet: FleetToJoin,
    own_keys: OwnKeys,
}

/// A file that is not written yet.
#[derive(Debug)]
pub(super) struct JoinFile {
    out: PathBuf,
    text: String,
    /// False if the present file differs only in its time. It stays, so that no launch template changes without need.
    is_changed: bool,
    user_data: Option<UserData>,
}

/// User data that is not written yet.
#[derive(Debug)]
struct UserData {
    out: PathBuf,
    text: String,
    cloud: FleetCloud,
    /// True if only the join file in it is replaced, so that the user's changes stay.
    is_update: bool,
    /// True if the template leaves it open whether the disks are new.
    lacks_new_disk: bool,
}

/// The result of `keymesh fleet file`.
#[derive(Debug, Serialize)]
pub struct WrittenFile {
    file: String,
    file_bytes: usize,
    file_changed: bool,
    #[serde(flatten)]
    user_data: Option<WrittenUserData>,
}

#[derive(Debug, Serialize)]
struct WrittenUserData {
    user_data: String,
    user_data_bytes: usize,
    user_data_changed: bool,
    /// The IAM policy that the machines' role needs, on AWS.
    role_policy: Option<Value>,
    /// The file with the earlier user data.
    #[serde(skip_serializing_if = "Option::is_none")]
    user_data_kept: Option<String>,
    #[serde(rename = "user_data_advice")]
    advice: Vec<String>,
}

/// Writes the join file to `out`, by default `NAME.join`, and next to it the user data for a template. Without one, existing user data gets the new join file.
pub fn write(
    env: &Env,
    name: &str,
    out: Option<&Path>,
    template: Option<&Template>,
) -> Result<WrittenFile, AdminError> {
    let file = excerpts::read(env, None, |mut part| {
        let status = super::find(env, &mut part, name)?;
        let fleet = &status.fleet.definition;
        for obstacle in &status.obstacles {
            let what = format!("no machine can enrol in fleet {}, because {obstacle}", fleet.name);
            if *obstacle == Obstacle::Conflict {
                return Err(AdminError::usage(what).hint(obstacle.remedy(fleet)));
            }
            env.warn(WarningKind::JoinFile, format!("{what}; {}", obstacle.remedy(fleet)));
        }
        let (tenant, has_rule) = (part.confirmed_tenant(env)?, status.inherits_after.is_some());
        if has_rule && template.is_some() {
            env.warn(WarningKind::JoinFile, NO_NEW_DISKS.to_owned());
        }
        let file = JoinFile::prepare(env, tenant, fleet, out)?;
        Ok(file.with_user_data(env, fleet, template, permit::is_shared(tenant, fleet))?.under_rule(has_rule))
    });
    file?.write()
}

impl JoinFile {
    /// Returns the file for a tenant that more than one node vouches for, because machines seal their keys to its root (I12).
    ///
    /// # Errors
    /// If `out` cannot be written, or is something else than a file of this fleet.
    pub(super) fn prepare(
        env: &Env,
        tenant: &PartialState,
        fleet: &NewFleet,
        out: Option<&Path>,
    ) -> Result<Self, AdminError> {
        let content = Content {
            keymesh_join: VERSION,
            mesh: tenant.mesh(),
            tenant: tenant.id(),
            nodes: agent::doors(env, tenant)?,
            pins: agent::pins(env, tenant, &[])?,
            fleet: FleetToJoin { name: fleet.name.clone(), provider: fleet.cloud.provider().to_owned() },
            own_keys: own_keys(tenant, fleet.keyring)?,
        };
        let out = out.map_or_else(|| format!("{}.join", fleet.name).into(), Path::to_owned);
        let before = out.is_file().then(|| text::read(&out, JOIN_FILE_BYTES).ok()).flatten();
        let before = before.and_then(|text| serde_json::from_str::<Content>(&text).ok());
        let before = before.filter(|before| (before.tenant, &before.fleet.name) == (tenant.id(), &fleet.name));
        if out.exists() && before.is_none() {
            return Err(AdminError::usage(format!(
                "{} exists already, and is not a file of this fleet",
                out.display()
            ))
            .hint("name another file with --out"));
        }
        AtomicFile::create(&out).map_err(|source| AdminError::file(&out, "write", source))?;
        let same = before.filter(|before| {
            let mut renewed = before.clone();
            renewed.pins.written = content.pins.written;
            renewed == content
        });
        let text = serde_json::to_string(same.as_ref().unwrap_or(&content)).map_err(AdminError::usage)? + "\n";
        Ok(Self { out, text, is_changed: same.is_none(), user_data: None })
    }

    /// Adds the user data for a template, or updates the one that exists.
    ///
    /// # Errors
    /// If the template is invalid, or another file has the name. Also if the disks of a fleet that `is_shared` are declared new.
    pub(super) fn with_user_data(
        self,
        env: &Env,
        fleet: &NewFleet,
        template: Option<&Template>,
        is_shared: bool,
    ) -> Result<Self, AdminError> {
        let out = self.out.with_extension("user-data");
        let read = out.is_file().then(|| text::read(&out, JOIN_FILE_BYTES)).transpose();
        let why =
            read.as_ref().map_or_else(ToString::to_string, |_| "it has no line with the fleet's join file".to_owned());
        let before = read.ok().flatten();
        let (name, warn) = (out.display(), |text: String| env.warn(WarningKind::UserData, text));
        let text = match (template, before.filter(|before| existing::is_of(fleet, before))) {
            (Some(_), None) if out.exists() || out == self.out => {
                let what = format!("{name} is in use for something else than this fleet's user data");
                return Err(AdminError::usage(what).hint("name another join file with --out"));
            }
            (Some(template), before) => {
                let text = template.user_data(fleet, &self.text)?;
                template.doubts(fleet).into_iter().for_each(warn);
                let dropped = existing::dropped_options(&before.unwrap_or_default(), &text).join(", ");
                if !dropped.is_empty() {
                    warn(format!("the new {name} drops {dropped}; to keep an option, repeat this command with it"));
                }
                text
            }
            (None, Some(before)) => {
                if existing::hides_boot_hook(&before) {
                    warn(format!("cloud-init runs {name} as a boot hook only if its first line is #cloud-boothook"));
                }
                existing::with_join_file(fleet, &before, &self.text)?
            }
            (None, None) => {
                if out.exists() && out != self.out {
                    warn(format!(
                        "{name} is NOT updated ({why}); put {} into it \
                         yourself, or move it away and repeat this with --disk or --encrypt-root",
                        self.out.display()
                    ));
                }
                return Ok(self);
            }
        };
        if is_shared && existing::declares_new_disks(&text) {
            let what = format!(
                "disks move between the machines of fleet {}, so one with --new-disk could format a volume whose header is damaged",
                fleet.name
            );
            return Err(AdminError::usage(what).hint(
                "pass --disk and --mount without --new-disk; a person then formats an encrypted EBS volume with `keymesh-agent disk format`",
            ));
        }
        let lacks_new_disk = !is_shared
            && template
                .is_some_and(|template| !template.disks.is_empty() && !template.new_disk && !template.temporary_disk);
        let user_data =
            UserData { out, text, cloud: fleet.cloud.clone(), is_update: template.is_none(), lacks_new_disk };
        Ok(Self { user_data: Some(user_data), ..self })
    }

    /// Leaves out the advice to declare new disks if the fleet has a rule of inheritance.
    pub(super) fn under_rule(mut self, has_rule: bool) -> Self {
        self.user_data.iter_mut().for_each(|user_data| user_data.lacks_new_disk &= !has_rule);
        self
    }

    pub(super) fn write(self) -> Result<WrittenFile, AdminError> {
        let Self { out, text, is_changed, user_data } = self;
        if is_changed {
            generated::replace(&out, &text).map_err(|source| AdminError::file(&out, "write", source))?;
        }
        let user_data = user_data.map(UserData::write).transpose()?;
        Ok(WrittenFile { file: path_text(&out), file_bytes: text.len(), file_changed: is_changed, user_data })
    }
}

impl UserData {
    fn write(self) -> Result<WrittenUserData, AdminError> {
        let Self { out, text, cloud, is_update, lacks_new_disk } = self;
        let is_changed = !fs::read(&out).is_ok_and(|before| before == text.as_bytes());
        let kept = match is_update && is_changed {
            true => generated::replace(&out, &text).map(|()| None),
            false => generated::write(&out, &text),
        };
        let kept = kept.map_err(|source| AdminError::file(&out, "write", source))?;
        let mut advice = vec![advice::instructions(&cloud)];
        advice.extend(advice::about_roots(&text));
        advice.extend((lacks_new_disk && matches!(cloud, FleetCloud::Aws(_))).then(|| {
            "WARNING: a new encrypted EBS volume reads as random bytes, and machines will not format it. If the template creates \
             the disk empty, repeat this with --new-disk"
                .to_owned()
        }));
        Ok(WrittenUserData {
            user_data: path_text(&out),
            user_data_bytes: text.len(),
            user_data_changed: is_changed,
            role_policy: advice::role_policy(&cloud),
            user_data_kept: kept.as_deref().map(path_text),
            advice,
        })
    }
}

impl fmt::Display for WrittenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, file_bytes, file_changed, user_data } = self;
        if let Some(WrittenUserData { user_data, user_data_changed, user_data_kept, advice, .. }) = user_data {
            let of_file = if *file_changed { format!("Wrote {file}") } else { format!("{file} is up to date") };
            if !user_data_changed {
                return write!(f, "{of_file}\n{user_data} is up to date");
            }
            let kept = user_data_kept
                .iter()
                .map(|kept| format!(" The earlier one, with any edits of yours, is in {kept}."))
                .collect::<String>();
            return write!(f, "{of_file}\nWrote {user_data}, which contains no secret.{kept}\n{}", advice.join("\n"));
        }
        if !file_changed {
            return write!(f, "{file} is up to date");
        }
        if *file_bytes > LARGE_BYTES {
            writeln!(
                f,
                "note: the file has {file_bytes} bytes, and user data on AWS at most 16 KB; put it into the image"
            )?;
        }
        write!(
            f,
            "Wrote {file}, which contains no secret. For user data that uses it, repeat this with --disk NAME --mount DIRECTORY"
        )
    }
}

impl Render for WrittenFile {
    fn text(&self, _: &View) -> String {
        self.to_string()
    }
}
