//! `keymesh backup` without a subcommand: writes a backup for the usual holders, and checks it.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::backup::create::{self, NewBackup};
use keymesh_admin::backup::verify::verify;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::backup::BackupReport;
use keymesh_admin::session::context_copy::holders_folder;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::snapshot::Source;
use keymesh_admin::text::Render;
use keymesh_wire::name::new_name;
use keymesh_wire::printable::shell_word;

use crate::commands::everyday::Steps;
use crate::commands::holder;
use crate::input::confirm;
use crate::input::holder::read_secret;
use crate::output::Output;

/// A backup to write and check.
#[derive(Debug, Args)]
pub(crate) struct Routine {
    /// Write the backup to this new file, or to a file in this directory whose name contains the time [default: .]
    #[arg(long, value_name = "FILE|DIR")]
    pub out: Option<PathBuf>,
    /// Encrypt it to the recovery holder with this card instead of the usual ones; repeatable
    #[arg(long, value_name = "HOLDER")]
    pub to: Vec<PathBuf>,
    /// Check it with the holder's key in this file, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub holder: Option<PathBuf>,
}

impl Routine {
    pub(crate) fn has_flags(&self) -> bool {
        self.out.is_some() || !self.to.is_empty() || self.holder.is_some()
    }
}

pub fn run(env: &Env, routine: &Routine) -> Result<Output, AdminError> {
    let folder = holders_folder(env.context_path()?, env.mesh()?);
    let mut steps = Steps::default();
    let mut cards = if routine.to.is_empty() { cards_in(&folder)? } else { routine.to.clone() };
    if cards.is_empty() {
        create_holder(env, &folder, &mut steps)?;
        cards = cards_in(&folder)?;
    }
    let backup =
        NewBackup { file: routine.out.clone().unwrap_or_else(|| ".".into()), to: cards, ..NewBackup::default() };
    let created = create::write(env, &backup, || Source::all_nodes(env)).map_err(|error| steps.before(error))?;
    let created = BackupReport { is_routine: true, ..created };
    steps.add("created", Output::summary(&created));
    // The file does not show that its node was cut off, so a check could record it as a good backup.
    if created.is_bad() {
        return Ok(steps.output());
    }

    let file = &created.file;
    let online = backup.to.iter().map(|card| card.with_extension("holder-key")).find(|key| key.is_file());
    match routine.holder.as_ref().or(online.as_ref()) {
        Some(key) => {
            let verified = read_secret(Some(key)).and_then(|secret| verify(env, Path::new(file), &secret)?.apply(env));
            let verified = verified.map_err(|error| steps.before(error))?;
            let mut output = Output::summary(&verified);
            if !verified.is_bad() && verified.not_recorded.is_empty() {
                output.text = "checked: the holder's key opens the backup, and it is complete".to_owned();
            }
            steps.add("verified", output);
        }
        None => steps.note(format!(
            "NOT CHECKED, because no holder's key is here. With one: keymesh backup verify {}",
            shell_word(file)
        )),
    }
    if let Some(key) = online {
        steps.note(format!(
            "WARNING: {} opens backups and would be lost with this computer; move it offline",
            key.display()
        ));
    }
    Ok(steps.output())
}

/// Returns the holders' cards in a directory.
fn cards_in(folder: &Path) -> Result<Vec<PathBuf>, AdminError> {
    if !folder.exists() {
        return Ok(Vec::new());
    }
    let paths = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = paths.map_err(|source| AdminError::file(folder, "read", source))?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "holder"));
    paths.sort();
    Ok(paths)
}

/// Returns the name of the key that an operator keeps for backups. It differs from the operator's own name, which the same
/// person uses with another key as a recovery holder.
fn key_name(operator: Option<&str>) -> String {
    let name = operator.and_then(|operator| new_name(&format!("{operator}-backup")).ok());
    name.unwrap_or_else(|| "backup".to_owned())
}

/// Creates the first key that opens backups.
fn create_holder(env: &Env, folder: &Path, steps: &mut Steps) -> Result<(), AdminError> {
    let me = env.signer()?.principal();
    let name = key_name(env.mesh_document()?.mesh().admins.get(&me).map(|operator| operator.person.name.as_str()));
    let key = folder.join(format!("{name}.holder-key"));
    confirm::ask(env, &format!("A backup opens with a key that you keep offline. Create one in {}?", key.display()))?;
    fs::create_dir_all(folder).map_err(|source| AdminError::file(folder, "create", source))?;
    steps.record("holder", holder::create(env, &name, Some(&key))?.json);
    steps.say(format!("created {}; for more holders, copy their cards (NAME.holder) next to it", key.display()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_for_backups_is_not_named_like_a_person() {
        assert_eq!(key_name(Some("ann")), "ann-backup");
        assert_eq!([key_name(None), key_name(Some(&"a".repeat(64)))], ["backup", "backup"]);
    }
}
