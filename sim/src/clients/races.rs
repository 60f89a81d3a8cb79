//! A story in which three admins and a CI apply files at the same time, request by request. After each race:
//!
//! - The tenant has all of one file, or nothing of any.
//! - The machines that lost or gained the key are those that `apply --check` named for this file.
//! - Equal files leave no duplicate: no second keyring, no second effect, and no proposal.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use keymesh_admin::tenant_file::{self, Applied, Extras, State};
use keymesh_admin::{AdminError, Env};
use keymesh_advisor::effects::Affected;
use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, Role, Scope};
use keymesh_wire::ids::KeyId;

use super::company::{Company, Kept, Machine, approve_all};
use super::half_a_year::{found_mesh, found_tenant, grant, run_story};
use super::{TENANT, count};
use crate::agents::Instance;
use crate::draw;
use crate::model::{Match, Rule};
use crate::run::Report;

const ADMINS: [&str; 3] = ["ann", "bob", "eve"];
/// One machine in each zone that files permit.
const MACHINES: [(Instance, &str); 2] = [(Instance::A1, "aws/eu-west-1a"), (Instance::B1, "aws/eu-west-1b")];

/// A file with a policy, a quota and two keyrings. Its number identifies it in each of them.
struct File {
    number: u64,
    path: PathBuf,
    policy: String,
    /// The machines that lose the key, and those that gain it, as `apply --check` shows them before the race.
    shown: [BTreeSet<String>; 2],
}

struct Story<'c> {
    company: &'c mut Company,
    key: KeyId,
    machines: Vec<(String, Machine)>,
    files: u64,
}

/// Runs the story of a seed with this many races, up to its first violation. Returns an error if it panics.
pub fn run(seed: u64, races: usize) -> Result<Report, String> {
    run_story(seed, |company| {
        found_mesh(company)?;
        let key = found_tenant(company)?;
        for role in [Role::Proposer, Role::Auditor] {
            grant(company, ["ann", "bob"], "ci", role)?;
        }
        let machines: Kept<Vec<_>> = MACHINES.iter().map(|(one, _)| Ok((one.name(), company.enrol(*one)?))).collect();
        let mut story = Story { machines: machines?, company, key, files: 0 };
        [Story::equal_files, Story::rival_files, Story::replaced_file]
            .iter()
            .cycle()
            .take(races)
            .try_for_each(|race| race(&mut story))
    })
}

impl Story<'_> {
    /// All admins and the CI apply one file.
    fn equal_files(&mut self) -> Kept {
        let (file, before, spread) = (self.file(true)?, self.openers()?, self.spread());
        let people = [&ADMINS[..], &["ci"]].concat();
        for (who, result) in people.iter().zip(self.company.race(&people, spread, |_, env| apply(env, &file.path))?) {
            ensure_applied(who, result)?;
        }
        self.check("equal files", &before, &[&file])?.ok_or("three admins applied a file, but it has no effect")?;
        let pending = self.read(|document| document.tenant().map_or(0, |tenant| tenant.pending.len()));
        (pending == 0).then_some(()).ok_or(format!("equal files leave {pending} proposals"))?;
        // This fails if a path is ambiguous.
        let state = self.company.run("eve", "apply --check", |env| Ok(compare(env, &file.path)?.state))?;
        (state == State::InEffect).then_some(()).ok_or(format!("after equal files, the state is {state:?}"))
    }

    /// Two admins apply different files. The third one applies the first file, and the CI the second.
    fn rival_files(&mut self) -> Kept {
        let (files, before, spread) = ([self.file(false)?, self.file(false)?], self.openers()?, self.spread());
        let people = [&ADMINS[..], &["ci"]].concat();
        let results = self.company.race(&people, spread, |place, env| apply(env, &files[place % 2].path))?;
        people.iter().zip(results).try_for_each(|(who, result)| ensure_applied(who, result))?;
        // `apply` does not withdraw the changes of other files that still exist.
        files.iter().try_for_each(|file| std::fs::remove_file(&file.path)).map_err(|error| error.to_string())?;
        match self.check("rival files", &before, &[&files[0], &files[1]])? {
            Some(0) => Ok(()),
            Some(_) => Err("I2: one admin and a CI changed the tenant".to_owned()),
            None => Err("two admins applied a file, but it has no effect".to_owned()),
        }
    }

    /// The CI has proposed a file, and replaces it while two admins approve what is in their inbox.
    fn replaced_file(&mut self) -> Kept {
        let (files, before, spread) = ([self.file(false)?, self.file(false)?], self.openers()?, self.spread());
        // The admins withdraw what they still support, so that only the CI's changes wait.
        let empty = self.company.write("empty.toml", format!("version = 1\ntenant = '{TENANT}'"));
        for (who, file) in [("bob", &empty), ("ci", &files[0].path)] {
            ensure_applied(who, Ok(self.company.run(who, "apply", |env| apply(env, file))?))?;
        }
        self.company.settle()?;
        let results = self.company.race(&["ci", "ann", "bob"], spread, |place, env| match place {
            0 => apply(env, &files[1].path).map(Some),
            _ => approve_all(env).map(|()| None),
        })?;
        // An approval may fail, because its proposal is withdrawn.
        results
            .into_iter()
            .take(1)
            .filter_map(Result::transpose)
            .try_for_each(|result| ensure_applied("ci", result))?;
        let open = self.read(|document| document.tenant().map_or(0, |tenant| tenant.pending.len()));
        (open <= 1).then_some(()).ok_or("a replaced change stays in the inbox")?;
        self.check("replaced files", &before, &[&files[0], &files[1]]).map(drop)
    }

    /// Checks the tenant after a race. Returns the place of the last of these files that took effect.
    fn check(&mut self, race: &str, before: &BTreeSet<String>, files: &[&File]) -> Kept<Option<usize>> {
        let effects: Vec<usize> =
            files.iter().map(|file| self.read(|document| times_applied(document, file))).collect();
        if effects.iter().any(|times| *times > 1) {
            return Err(format!("{race} took effect {effects:?} times"));
        }
        let (quota, policies) = self.read(|document| {
            let tenant = document.tenant().expect("a tenant");
            let texts: Vec<String> = tenant.policies[&Scope::Tenant].iter().map(|head| head.text.clone()).collect();
            (tenant.quotas.get(&Scope::Tenant).copied(), texts)
        });
        let winner = files.iter().position(|file| quota == Some(file.number));
        if winner != files.iter().position(|file| policies == [file.policy.clone()])
            || winner.is_none() != effects.iter().all(|times| *times == 0)
        {
            return Err(format!("after {race}, the tenant has a part of a file: {quota:?} keys and {policies:?}"));
        }
        let after = self.openers()?;
        let happened = [before - &after, &after - before];
        let shown = winner.map(|winner| files[winner].shown.clone()).unwrap_or_default();
        if happened != shown {
            return Err(format!(
                "after {race}, the losses and gains are {happened:?}, but the effects showed {shown:?}"
            ));
        }
        let world = &mut self.company.host.lock().world;
        count(world, &format!("races of {race}"));
        happened.iter().flatten().for_each(|_| count(world, "effects that happened as shown"));
        Ok(winner)
    }

    /// Writes a new file that permits one of the zones.
    fn file(&mut self, has_keyrings: bool) -> Kept<File> {
        self.files += 1;
        let (number, zone) = (100 + self.files, MACHINES[draw::place(&mut self.company.rng, MACHINES.len())].1);
        let policy = format!(
            "@id(\"file-{number}\") permit(principal, action, resource) when {{ context.zone == \"{zone}\" }};"
        );
        let permits = vec![Match { zone: Some(zone.into()), ..Match::default() }];
        self.company.host.lock().world.monitor.model.policy(&policy, Rule { permits, forbids: Vec::new() });
        let keyrings = ["disks", "cache"].map(|name| format!("'team-{number}/{name}' = {{ class = 'quorum' }}\n"));
        let keyrings = if has_keyrings { keyrings.concat() } else { String::new() };
        let text = format!(
            "version = 1\ntenant = '{TENANT}'\n[keyrings]\n{keyrings}[quotas]\n'/' = {number}\n[policies.'/']\ntext = '{policy}'\n"
        );
        let path = self.company.write(&format!("{number}.toml"), text);
        let checked = self.company.run("ci", "apply --check", |env| compare(env, &path))?;
        let effects = checked.effects().filter(|effects| effects.complete).ok_or("a file has no complete effects")?;
        let names = |all: &[Affected]| all.iter().map(|one| one.instance.clone()).collect();
        Ok(File { number, path, policy, shown: [names(&effects.loses), names(&effects.gains)] })
    }

    /// Returns the machines that get the key.
    fn openers(&mut self) -> Kept<BTreeSet<String>> {
        let mut openers = BTreeSet::new();
        for (name, machine) in &self.machines {
            openers.extend(self.company.ask(machine, self.key)?.ok().map(|()| name.clone()));
        }
        Ok(openers)
    }

    /// Draws the time within which the clients of a race start.
    fn spread(&mut self) -> u64 {
        [0, 200, 1500][draw::place(&mut self.company.rng, 3)]
    }

    fn read<T>(&self, read: impl FnOnce(&Document) -> T) -> T {
        let world = &self.company.host.lock().world;
        read(world.document(0, self.company.tenant.expect("a tenant").into()).expect("the first node runs"))
    }
}

fn compare(env: &Env, file: &Path) -> Result<Applied, AdminError> {
    Ok(tenant_file::compare(env, file, Extras::Keep)?.describe())
}

fn apply(env: &Env, file: &Path) -> Result<Applied, AdminError> {
    Ok(tenant_file::compare(env, file, Extras::Keep)?.apply(env, |_| Ok(())))
}

fn ensure_applied(who: &str, result: Result<Applied, AdminError>) -> Kept {
    match result {
        Ok(applied) if applied.state < State::Differs => Ok(()),
        Ok(applied) => Err(format!("`apply` of {who} fails: {}", applied.lines().join("\n"))),
        Err(error) => Err(format!("`apply` of {who} fails: {error}")),
    }
}

/// Returns the number of statements with a file's quota that took effect.
fn times_applied(document: &Document, file: &File) -> usize {
    let graph = document.graph();
    let statements = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
    let of_file =
        statements.filter(|one| matches!(one.body(), Some(Body::SetQuota(quota)) if quota.keys == Some(file.number)));
    of_file.filter(|one| document.is_in_effect(&one.id())).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of requests with which an admin creates these teams, and with which she revokes a role in each.
    fn requests(company: &mut Company, holder: &'static str, teams: std::ops::Range<usize>) -> Kept<[u64; 2]> {
        let (id, mut text) =
            (company.person(holder).principal, format!("version = 1\ntenant = '{TENANT}'\nscope = 'teams'\n"));
        let places = company.write("places.toml", &text);
        text += "[keyrings]\n";
        text.extend(teams.clone().map(|team| format!("'teams/t{team}/disks' = {{ class = 'quorum' }}\n")));
        text.extend(teams.map(|team| {
            format!("[[roles]]\nname = '{holder}'\nid = '{id}'\nroles = ['key-maker']\nscope = 'teams/t{team}'\n")
        }));
        let roles = company.write("roles.toml", text);
        let mut counted = |who, file: &Path| {
            let prune = |env: &mut Env| Ok(tenant_file::compare(env, file, Extras::Prune)?.apply(env, |_| Ok(())));
            ensure_applied(who, company.attempt((who, "apply"), None, &prune).map_err(|_| "it does not end")?)?;
            company.settle().map(|()| company.last_requests)
        };
        let created = counted("ann", &roles)?;
        counted("bob", &roles)?;
        Ok([created, counted("ann", &places)?])
    }

    #[test]
    fn the_requests_of_a_file_do_not_grow_with_its_steps() {
        let report = run_story(0, |company| {
            found_mesh(company)?;
            found_tenant(company)?;
            let (few, many) = (requests(company, "few", 0..2)?, requests(company, "many", 2..22)?);
            let is_constant = few.iter().zip(many).all(|(few, many)| many < 2 * few);
            is_constant.then_some(()).ok_or(format!("2 teams need {few:?} requests, and 20 teams {many:?}"))
        });
        assert_eq!(report.expect("no panic").violations, Vec::<String>::new());
    }
}
