//! Compares what a file wants with what a tenant has, and decides what to do about each difference.
//!
//! A pipeline repeats its file after a key was stolen. So no step gives back a right that was revoked, even for an admin.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::fleets::root_kind;
use keymesh_advisor::policy::permits;
use keymesh_advisor::policy::weakens;
use keymesh_mesh::evidence::{describe, is_needed};
use keymesh_mesh::policy::Policy;
use keymesh_mesh::policy::facts::OWNS;
use keymesh_wire::body::{Body, ClientProtocol, EvidenceKind, Issuer, NewRoles, Person, Role};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::time::{Millis, WallTime};
use similar::{ChangeTag, TextDiff};

use super::operation::{Operation, Source};
use super::read::Wanted;
use super::setup::{Client, Fleet, Holding, Present, RoleKey, Setup, TENANT, contains};
use crate::error::ErrorKind;
use crate::evidence::hex;
use crate::text::format::{count, list_words};
use crate::text::names::keyring_path;
use crate::text::time::{exact_span, moment};

/// The treatment of rights that only the tenant has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extras {
    Keep,
    Prune,
}

/// One difference.
#[derive(Debug)]
pub(super) struct Step {
    /// The object, as in `keyring payments/disks`.
    pub subject: String,
    pub direction: Direction,
    /// Lines about the object. Those that differ start with `-` or `+`.
    pub details: Vec<String>,
    pub action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Direction {
    Add,
    Change,
    Remove,
    Unknown,
}

impl Step {
    /// Returns the operation that resolves the difference, if `apply` would run one.
    pub(super) fn operation(&self) -> Option<&Operation> {
        if let Action::Run(operation) = &self.action { Some(operation) } else { None }
    }
}

#[derive(Debug)]
pub(super) enum Action {
    Run(Operation),
    /// A person has to act, for this reason.
    Blocked(String),
    /// The signer's roles do not show the object.
    Hidden,
    /// The object stays although the file lacks it, for this reason.
    Keep(&'static str),
}

/// Returns the steps in the order in which they can be taken: places, limits, new rights, and removals.
pub(super) fn between(wanted: &Wanted, present: &Present, extras: Extras, now: WallTime) -> Vec<Step> {
    let mut comparison = Comparison { wanted, present, extras, now, steps: Vec::new() };
    comparison.places();
    comparison.policies();
    comparison.roles();
    comparison.evidence();
    comparison.fleets_and_clients();
    comparison.extras();
    comparison.steps
}

struct Comparison<'a> {
    wanted: &'a Wanted,
    present: &'a Present,
    extras: Extras,
    now: WallTime,
    steps: Vec<Step>,
}

impl<'a> Comparison<'a> {
    fn setups(&self) -> (&'a Setup, &'a Setup) {
        (&self.wanted.setup, &self.present.setup)
    }

    /// Adds a step for an object that is `before` now, if it exists, and should be `after`.
    fn change(&mut self, subject: String, before: Option<String>, after: &str, action: Action) {
        let direction = if before.is_some() { Direction::Change } else { Direction::Add };
        let details = changed_lines(&before.unwrap_or_default(), after);
        self.steps.push(Step { subject, direction, details, action });
    }

    /// Returns `is_shown`, after adding a step if it is false.
    fn sees(&mut self, subject: &str, is_shown: bool) -> bool {
        if !is_shown {
            let subject = subject.to_owned();
            self.steps.push(Step {
                subject,
                direction: Direction::Unknown,
                details: Vec::new(),
                action: Action::Hidden,
            });
        }
        is_shown
    }

    fn places(&mut self) {
        let (wanted, present) = self.setups();
        for path in wanted.namespaces.difference(&present.namespaces) {
            let subject = format!("namespace {path}");
            if self.sees(&subject, self.present.shows(path)) {
                self.change(subject, None, "", Action::Run(Operation::CreateNamespace(path.clone())));
            }
        }
        for (path, lease) in &wanted.keyrings {
            let (subject, known) = (format!("keyring {path}"), present.keyrings.get(path));
            if known != Some(lease) && self.sees(&subject, known.is_some() || self.present.shows(path)) {
                let action = match known {
                    Some(_) => Action::Blocked(
                        "a keyring keeps its class and lease; correct the file, or add another keyring".to_owned(),
                    ),
                    None => Action::Run(Operation::CreateKeyring { path: path.clone(), lease: *lease }),
                };
                self.change(subject, known.map(|known| class_words(*known)), &class_words(*lease), action);
            }
        }
        for (scope, keys) in &wanted.quotas {
            let (subject, known) = (format!("quota of {scope}"), present.quotas.get(scope));
            if known != Some(keys) && self.sees(&subject, self.present.shows(scope)) {
                let action = Action::Run(Operation::SetQuota { scope: scope.clone(), keys: *keys });
                self.change(subject, known.map(|keys| format!("{keys} keys")), &format!("{keys} keys"), action);
            }
        }
    }

    fn policies(&mut self) {
        let (wanted, present) = self.setups();
        for (scope, texts) in &wanted.policies {
            let (subject, text, known) = (format!("policy of {scope}"), texts.concat(), present.policies.get(scope));
            if known.map_or(text.is_empty(), |known| known == texts) || !self.sees(&subject, self.present.shows(scope))
            {
                continue;
            }
            let lines = known.into_iter().flatten().flat_map(|known| known.lines()).map(str::trim);
            // A file may narrow the permit for owners, and the effects then show who loses keys.
            let is_rewritten =
                |line: &str| line == permits::FOR_OWNERS && Policy::parse(&text).is_ok_and(|new| new.reads(OWNS));
            let mut of_commands =
                lines.filter(|line| !line.is_empty() && !permits::has_other_rules(line) && !is_rewritten(line));
            let action = match of_commands.any(|line| !permits::has_line(&text, line)) {
                true if self.extras == Extras::Keep => Action::Blocked(
                    "machines can lose their keys, because the file lacks permits that commands added; add them to it, or pass --prune"
                        .to_owned(),
                ),
                _ => Action::Run(Operation::SetPolicy { scope: scope.clone(), text: text.clone() }),
            };
            self.change(subject, known.map(|known| known.join("\n")), &text, action);
        }
    }

    fn roles(&mut self) {
        let (wanted, present) = self.setups();
        // A person's new roles in a scope are one assignment.
        let mut missing: BTreeMap<_, Vec<Role>> = BTreeMap::new();
        for (key @ RoleKey { scope, holder, role }, holding) in &wanted.roles {
            let (subject, known) = (role_subject(&[*role], &holding.name, scope), present.roles.get(key));
            let has_ended = holding.until.is_some_and(|until| until <= self.now);
            let is_met = known.map_or(has_ended, |known| known == holding);
            if is_met || !self.sees(&subject, known.is_some() || self.present.shows(scope)) {
                continue;
            }
            let new = self.present.scope(scope).map(|scope| {
                let (name, roles) = (holding.name.clone(), vec![*role]);
                Body::AssignRoles(NewRoles { principal: *holder, name, scope, roles, until: holding.until })
            });
            let obstacle = match known {
                Some(known) if known.name != holding.name || known.outlasts(holding) => {
                    "an assignment cannot be shortened or renamed; replace it with `keymesh role revoke` and `keymesh role grant`"
                }
                _ if self.is_revoked(new, key) => {
                    "it was revoked; remove it from the file, or have admins give it back with `keymesh role grant`"
                }
                _ => {
                    missing.entry((scope, *holder, &holding.name, holding.until)).or_default().push(*role);
                    continue;
                }
            };
            let (before, after) = (known.map(|known| holding_words(key, known)), holding_words(key, holding));
            self.change(subject, before, &after, Action::Blocked(obstacle.to_owned()));
        }
        for ((scope, principal, name, until), roles) in missing {
            let (subject, person) = (role_subject(&roles, name, scope), Person { principal, name: name.clone() });
            let key = RoleKey { scope: scope.clone(), holder: principal, role: roles[0] };
            let words = holding_words(&key, &Holding { name: name.clone(), until });
            self.change(
                subject,
                None,
                &words,
                Action::Run(Operation::Grant { person, roles, scope: scope.clone(), until }),
            );
        }
    }

    /// Returns true if an assignment would undo a revocation. There is no `assignment` if its scope does not exist yet.
    fn is_revoked(&self, assignment: Option<Body>, RoleKey { scope, holder, role }: &RoleKey) -> bool {
        let tenant = self.present.tenant();
        if let Some(body) = assignment {
            return tenant.undone_by(&body).is_some();
        }
        let mut around = scope.rmatch_indices('/').map(|(end, _)| &scope[..end]).chain([TENANT]);
        around.find_map(|path| self.present.scope(path)).is_some_and(|scope| {
            let new = NewRoles { principal: *holder, name: String::new(), scope, roles: vec![*role], until: None };
            tenant.undone_in_new_scope(&Body::AssignRoles(new)).is_some()
        })
    }

    fn evidence(&mut self) {
        let (wanted, present) = self.setups();
        let distrusted: BTreeSet<BlobHash> = self
            .present
            .decisions()
            .filter_map(|body| if let Body::DistrustEvidence(hash) = body { Some(*hash) } else { None })
            .collect();
        let was_distrusted = |command: &str| {
            Action::Blocked(format!(
                "an admin distrusted it; remove it from the file, or trust it again with `keymesh {command} trust`"
            ))
        };
        for (source, kind, roots) in &self.wanted.sources {
            let subject = match source {
                Source::JoinTokens => "machines that only a ticket names".to_owned(),
                Source::Cloud(name, _) => format!("roots of {name}"),
                Source::File(path) => format!("certificates in {}", path.display()),
            };
            let known: Vec<Vec<u8>> =
                present.evidence.values().filter(|(of, _)| of == kind).map(|(_, root)| root.clone()).collect();
            // A newer edition can make an entry unnecessary.
            let is_missing =
                |root: &&Vec<u8>| !known.contains(root) && is_needed(*kind, &known, root, self.now) != Ok(false);
            let missing: Vec<Vec<u8>> = roots.iter().filter(is_missing).cloned().collect();
            if !missing.is_empty() && self.sees(&subject, self.present.is_whole()) {
                let action = match missing.iter().any(|root| distrusted.contains(&BlobHash::of(root))) {
                    true => was_distrusted("evidence"),
                    false => {
                        Action::Run(Operation::Trust { source: source.clone(), kind: *kind, roots: missing.clone() })
                    }
                };
                let words = (*kind != EvidenceKind::JoinToken).then(|| count(missing.len(), "certificate"));
                self.change(subject, None, &words.unwrap_or_default(), action);
            }
        }
        for hash in
            self.wanted.kept.iter().filter(|hash| self.present.with_renewals(hash).is_empty()).collect::<Vec<_>>()
        {
            let subject = format!("evidence {}", hex(hash));
            if self.sees(&subject, self.present.is_whole()) {
                let why =
                    "it is not trusted, and `keep` adds nothing; remove it from the file, or trust it with its command";
                self.change(subject, None, "", Action::Blocked(why.to_owned()));
            }
        }
        for (name, new) in wanted.issuers.iter().filter(|(name, new)| present.issuers.get(*name) != Some(new)) {
            let (subject, known) = (format!("issuer {name}"), present.issuers.get(name));
            let is_earlier = |body: &Body| match body {
                Body::TrustEvidence(root) => Issuer::from_trusted(root.kind, &root.certificate)
                    .is_some_and(|old| old.name == *name && distrusted.contains(&old.fingerprint())),
                _ => false,
            };
            let is_distrusted = distrusted.contains(&new[0].fingerprint())
                || known.is_none() && self.present.decisions().any(is_earlier);
            if self.sees(&subject, self.present.is_whole()) {
                let action = if is_distrusted {
                    was_distrusted("issuer")
                } else {
                    Action::Run(Operation::TrustIssuer(new[0].clone()))
                };
                self.change(subject, known.map(|known| all_words(known, issuer_words)), &issuer_words(&new[0]), action);
            }
        }
    }

    fn fleets_and_clients(&mut self) {
        let (wanted, present) = self.setups();
        for (name, new) in &wanted.fleets {
            let (subject, known, fleet) = (format!("fleet {name}"), present.fleets.get(name), &new[0]);
            let action = match self.present.shows_revocation_of(name) {
                true => Action::Blocked(format!(
                    "it is revoked; remove it from the file, or run: keymesh lift fleet:{name}"
                )),
                false if known == Some(new) => continue,
                false => Action::Run(Operation::SetFleet { name: name.clone(), fleet: fleet.clone() }),
            };
            if self.sees(&subject, self.present.is_whole()) {
                let mut after = fleet_words(fleet);
                if !wanted.policies.keys().chain(present.policies.keys()).any(|scope| contains(scope, &fleet.keyring)) {
                    after += "\nWARNING: no policy covers its keyring, so its machines get no keys";
                }
                self.change(subject, known.map(|known| all_words(known, fleet_words)), &after, action);
            }
        }
        for (path, client) in wanted.clients.iter().filter(|(path, client)| present.clients.get(*path) != Some(client))
        {
            let (subject, known, lacking) =
                (format!("client {path}"), present.clients.get(path), self.wanted.without_gateways.get(path));
            // Without the document, a revoked client looks like a new one.
            let is_shown = (known.is_some() || self.present.is_whole())
                && lacking.is_none_or(|error| error.kind != ErrorKind::Hidden);
            if self.sees(&subject, is_shown) {
                let obstacle = self.obstacle(path, client, known).or_else(|| lacking.map(ToString::to_string));
                let operation = Operation::SetClient { path: path.clone(), client: client.clone() };
                self.change(
                    subject,
                    known.map(client_words),
                    &client_words(client),
                    obstacle.map_or(Action::Run(operation), Action::Blocked),
                );
            }
        }
    }

    /// Returns the reason why only `keymesh client add` can make this registration.
    fn obstacle(&self, path: &str, client: &Client, known: Option<&Client>) -> Option<String> {
        let is_revocation = |body: &Body| {
            matches!(body, Body::RevokeClient(gone) if gone.machine.is_none()
                && path == format!("{}/{}", keyring_path(self.present.tenant(), &gone.keyring), gone.name))
        };
        let why = match known {
            Some(known) if known.protocol != client.protocol => {
                return Some("a client keeps its protocol; use another name".to_owned());
            }
            Some(known) if known.login.is_some() != client.login.is_some() => "this would end its present credentials",
            None if self.present.decisions().any(is_revocation) => "it was revoked",
            None if client.login.is_none() && client.protocol != ClientProtocol::KmsV2 => {
                "it needs a secret or a certificate"
            }
            Some(_) | None => return None,
        };
        Some(format!("{why}; if you want that, register it once with `keymesh client add`"))
    }

    /// Adds the rights in the file's scope that only the tenant has.
    fn extras(&mut self) {
        let (wanted, present) = self.setups();
        let (scope, shown) = (&self.wanted.scope, self.present);
        let others = &self.wanted.except;
        let is_own = |path: &str| contains(scope, path) && !others.iter().any(|other| contains(other, path));
        let is_managed = |path: &str| is_own(path) && shown.shows(path);
        for path in present.clients.keys().filter(|path| !wanted.clients.contains_key(*path) && is_managed(path)) {
            self.extra(format!("client {path}"), "", Operation::RevokeClient(path.clone()));
        }
        let is_extra = |(name, known): &(&String, &Vec<Fleet>)| {
            !wanted.fleets.contains_key(*name)
                && !shown.shows_revocation_of(name)
                && known.iter().all(|fleet| is_own(&fleet.keyring))
        };
        for (name, _) in present.fleets.iter().filter(is_extra) {
            self.extra(format!("fleet {name}"), "all its machines get no keys", Operation::RevokeFleet(name.clone()));
        }
        let is_extra = |(path, _): &(&String, _)| !wanted.policies.contains_key(*path) && is_own(path);
        for (scope, texts) in present.policies.iter().filter(is_extra) {
            let (subject, text) = (format!("policy of {scope}"), texts.join("\n"));
            let forbids = |text: &String| {
                Policy::parse(text)
                    .ok()
                    .zip(Policy::parse("").ok())
                    .is_none_or(|(old, new)| !weakens(&old, &new).is_empty())
            };
            if texts.iter().any(forbids) {
                self.keep(subject, "it forbids something; to remove it, give it an empty text in the file");
            } else {
                self.extra(subject, &text, Operation::SetPolicy { scope: scope.clone(), text: String::new() });
            }
        }
        if self.present.is_whole() && scope == TENANT {
            self.extra_evidence();
        }
        // Roles come last, because the signer's own may be among them.
        let is_extra = |(key, holding): &(&RoleKey, &Holding)| {
            !wanted.roles.contains_key(key)
                && is_managed(&key.scope)
                && !present.implies(key, holding)
                && !wanted.implies(key, holding)
        };
        for (key @ RoleKey { scope, holder, role }, holding) in
            present.roles.iter().filter(is_extra).collect::<Vec<_>>()
        {
            let operation = Operation::RevokeRole { holder: *holder, role: *role, scope: scope.clone() };
            self.extra(role_subject(&[*role], &holding.name, scope), &holding_words(key, holding), operation);
        }
    }

    fn extra_evidence(&mut self) {
        let ((wanted, present), tenant) = (self.setups(), self.present.tenant());
        let named = self.wanted.sources.iter().flat_map(|(.., roots)| roots).map(|root| BlobHash::of(root));
        let kept = self.wanted.kept.iter().flat_map(|hash| self.present.with_renewals(hash));
        let named: BTreeSet<BlobHash> = named.chain(kept).collect();
        let fleets = || wanted.fleets.values().flatten();
        let logins = wanted.clients.values().filter_map(|client| Some(&client.login.as_ref()?.tokens));
        let in_use: BTreeSet<&String> =
            fleets().filter_map(|fleet| fleet.cloud.rule()).chain(logins).map(|rule| &rule.issuer).collect();
        for (name, known) in present.issuers.iter().filter(|(name, _)| !wanted.issuers.contains_key(*name)) {
            if known.iter().any(|issuer| named.contains(&issuer.fingerprint())) {
                continue;
            }
            if in_use.contains(name) {
                self.keep(format!("issuer {name}"), "a fleet or client of the file uses it");
            } else {
                self.extra(
                    format!("issuer {name}"),
                    &all_words(known, issuer_words),
                    Operation::DistrustIssuer(name.clone()),
                );
            }
        }
        for (hash, (kind, root)) in present.evidence.iter().filter(|(hash, _)| !named.contains(hash)) {
            let trusted = describe(*kind, root).ok();
            if is_renewed(tenant.unendorsed_roots().contains(hash), trusted.as_ref()) {
                continue;
            }
            let has_others = self.wanted.sources.iter().any(|(_, of, _)| of == kind)
                || present.evidence.iter().any(|(other, (of, _))| of == kind && named.contains(other));
            if !has_others && fleets().any(|fleet| root_kind(&fleet.cloud) == Some(*kind)) {
                self.keep(format!("evidence {}", hex(hash)), "a fleet of the file needs the certificates of its cloud");
            } else {
                let words = trusted.map(|trusted| format!("{kind}: {}", trusted.subject)).unwrap_or_default();
                self.extra(format!("evidence {}", hex(hash)), &words, Operation::Distrust(*hash));
            }
        }
    }

    fn keep(&mut self, subject: String, why: &'static str) {
        self.steps.push(Step { subject, direction: Direction::Remove, details: Vec::new(), action: Action::Keep(why) });
    }

    fn extra(&mut self, subject: String, words: &str, removal: Operation) {
        let (details, action) = match self.extras {
            Extras::Keep => (Vec::new(), Action::Keep("--prune removes it")),
            Extras::Prune => (changed_lines(words, ""), Action::Run(removal)),
        };
        self.steps.push(Step { subject, direction: Direction::Remove, details, action });
    }
}

/// Returns true for evidence that a timer maintains, so that no file could keep up with it.
pub(super) fn is_renewed(is_of_renewer: bool, trusted: Option<&keymesh_mesh::evidence::Trusted>) -> bool {
    is_of_renewer || trusted.is_some_and(|trusted| trusted.edition.is_some())
}

/// Returns the lines that differ, with their signs.
fn changed_lines(before: &str, after: &str) -> Vec<String> {
    let [before, after] = [before, after].map(|text| text.lines().flat_map(|line| [line, "\n"]).collect::<String>());
    let difference = TextDiff::from_lines(&before, &after);
    let changed = difference.iter_all_changes().filter(|line| line.tag() != ChangeTag::Equal);
    changed.map(|line| format!("{} {}", line.tag(), line.value().trim_end())).collect()
}

fn all_words<T>(all: &[T], words: fn(&T) -> String) -> String {
    all.iter().map(words).collect::<Vec<_>>().join("\n")
}

fn class_words(lease: Option<Millis>) -> String {
    lease.map_or_else(|| "quorum".to_owned(), |lease| format!("leased for {}", exact_span(lease)))
}

fn role_subject(roles: &[Role], name: &str, scope: &str) -> String {
    format!("{} of {name} in {scope}", crate::session::right::role_words(roles))
}

fn holding_words(key: &RoleKey, Holding { name, until }: &Holding) -> String {
    format!("{name} is {}{}", key.holder, until.map(|until| format!(", until {}", moment(until))).unwrap_or_default())
}

fn issuer_words(issuer: &Issuer) -> String {
    format!("{issuer}\nSHA-256 {}", hex(&issuer.fingerprint()))
}

fn fleet_words(Fleet { cloud, account, keyring, scope, hourly, term }: &Fleet) -> String {
    let rule = cloud.rule().map_or_else(|| "every machine of the subscription".to_owned(), ToString::to_string);
    format!(
        "account {account}\n{rule}\nkeyring {keyring}\nscope {scope}\n{hourly} machines an hour\nterm of {}",
        exact_span(*term)
    )
}

fn client_words(Client { protocol, gateways, operations, hourly, login }: &Client) -> String {
    let operations: Vec<String> = operations.iter().map(ToString::to_string).collect();
    let mut lines = vec![
        format!("protocol {protocol}"),
        format!("may {}", list_words(&operations)),
        format!("{hourly} uses an hour"),
    ];
    lines.extend(gateways.iter().map(|agent| format!("gateway {agent}")));
    lines.extend(login.iter().map(|rule| {
        format!("logs in with {}, for {}, up to {} old", rule.tokens, rule.audience, exact_span(rule.max_age))
    }));
    lines.join("\n")
}
