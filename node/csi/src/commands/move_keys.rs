//! `keymesh-csi move-keys`: stores the keys of all volumes again, so that they are under their keyring's present root.

use clap::Args;
use keymesh_wire::printable::count;

use super::{Report, cluster};
use crate::failure::{Kind, Result};
use crate::keys::{Session, advise_audit};
use crate::volume::Worker;

#[derive(Debug, Args)]
pub struct MoveKeys {
    /// Move only the keys of these namespaces [default: all that are admitted]
    #[arg(long, num_args = 1.., value_name = "NAME")]
    namespace: Vec<String>,
}

impl MoveKeys {
    pub fn run(&self, Worker { config, gateways, .. }: &Worker) -> Result<Report> {
        let objects = cluster::objects("namespaces,storageclasses,persistentvolumes,persistentvolumeclaims")?;
        let (with_volumes, mut report) = (objects.namespaces_with_volumes(&config.driver), Report::default());
        let mut namespaces = std::collections::BTreeSet::from_iter(self.namespace.iter().map(String::as_str));
        if namespaces.is_empty() {
            // A namespace without volumes can have keys for snapshots.
            namespaces.extend(objects.of("Namespace").map(cluster::name).chain(with_volumes.iter().copied()));
        }
        for namespace in namespaces {
            let is_expected = !self.namespace.is_empty() || with_volumes.contains(namespace);
            let moved = match cluster::log_in(config, gateways, namespace) {
                Err(failure) if failure.kind == Kind::Refused && !is_expected => continue,
                session => session.and_then(|session| move_all(&session)),
            };
            let moved = moved.map_err(|failure| failure.reworded(|text| format!("namespace {namespace}: {text}")));
            let keys = count(moved.clone().unwrap_or_default(), "key");
            report.add(&format!("namespace {namespace}: stored {keys} again"), moved.map(drop));
        }
        if report.lines.is_empty() {
            report.lines.push("No namespace of this cluster can log in, so no key was stored again.".to_owned());
        }
        report.lines.push("`keymesh root replace --status` shows the keys that still need an earlier root.".to_owned());
        Ok(report)
    }
}

/// Returns the number of keys. A key that is refused, such as a suspended one, does not hold the others back.
fn move_all(session: &Session<'_>) -> Result<usize> {
    let (secrets, mut refused) =
        (session.list().map_err(|failure| advise_audit(failure, &session.keyring))?, Vec::new());
    for secret in &secrets {
        match session.store_again(secret) {
            Err(failure) if failure.kind == Kind::Refused => refused.push((secret, failure)),
            stored => stored.map_err(|failure| failure.reworded(|text| format!("{text}; repeat this command")))?,
        }
    }
    let left = format!("{} of {} did not move", refused.len(), count(secrets.len(), "key"));
    match refused.pop() {
        None => Ok(secrets.len()),
        Some((secret, failure)) => Err(failure.reworded(|text| format!("{left}, such as {secret}: {text}"))),
    }
}
