//! Reads a tenant's file, and checks all of it before anything is compared or changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};

use keymesh_mesh::evidence::join;
use keymesh_wire::body::{ClientOperation, ClientProtocol, EvidenceKind, Issuer, LoginRule, Role};
use keymesh_wire::ids::{BlobHash, PrincipalId};
use keymesh_wire::moment::TimeInput;
use keymesh_wire::time::{Millis, WallTime};
use keymesh_wire::{hash, limits, text, toml_file};
use toml::Spanned;

use super::format::{self, Class, VERSION};
use super::operation::{Source, claim_options};
use super::setup::{Client, Fleet, Holding, Present, RoleKey, Setup, TENANT, contains, in_seconds};
use super::team_files;
use crate::change::comparable;
use crate::client::login::DEFAULT_MAX_AGE;
use crate::client::{gateways, protocols};
use crate::error::{AdminError, ErrorKind};
use crate::evidence::published::Cloud;
use crate::evidence::trust;
use crate::fleet::{self, FleetOptions};
use crate::issuer::{self, NewIssuer};
use crate::policy::evaluation_context;
use crate::session::env::Env;
use crate::session::names;
use crate::text::format::{list_words, printable};
use crate::volumes;

const MAX_BYTES: usize = 8 * 1024 * 1024;

/// The options of commands that errors can name, and what stands for them in the file.
const FIELDS: [(&str, &str); 10] = [
    ("--lease", "lease"),
    ("--hourly", "hourly"),
    ("--term", "term"),
    ("--issuer", "issuer"),
    ("--claim", "claims"),
    ("--iss", "iss"),
    ("--keys", "keys"),
    ("--authority", "authority"),
    ("--cert", "files"),
    ("--whole-subscription", "whole_subscription = true"),
];

/// The setup that a file describes.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    /// The path of the part of the tenant that the file describes.
    pub scope: String,
    /// The scopes in it that the file leaves to others.
    pub except: BTreeSet<String>,
    /// Its `evidence` is empty, because entries are trusted by their source.
    pub setup: Setup,
    pub sources: Vec<(Source, EvidenceKind, Vec<Vec<u8>>)>,
    /// Entries that the file names only by their fingerprints.
    pub kept: BTreeSet<BlobHash>,
    /// Clients whose gateways were not found, with the reason.
    pub without_gateways: BTreeMap<String, AdminError>,
}

/// A file with valid syntax.
#[derive(Debug)]
pub(super) struct TenantFile {
    path: PathBuf,
    text: String,
    content: format::File,
}

pub(super) fn file(path: &Path) -> Result<TenantFile, AdminError> {
    let text = text::read(path, MAX_BYTES).map_err(|error| AdminError::unreadable(error, "a tenant's file"))?;
    let content = toml_file::parse(&text)
        .map_err(|problem| AdminError::new(ErrorKind::Content, format!("{}, {problem}", path.display())))?;
    let file = TenantFile { path: path.to_owned(), text, content };
    file.value(&file.content.version, "version", |version| {
        (*version == VERSION).then_some(()).ok_or(format!("this program reads only version {VERSION}"))
    })?;
    if let Some((line, placeholder)) = first_placeholder(&file.text) {
        let what = format!("{}, line {line}: {placeholder} is a placeholder", path.display());
        return Err(AdminError::new(ErrorKind::Content, what).hint("replace it by your value"));
    }
    Ok(file)
}

/// Finds a value that `keymesh plan` left open, with its line. A fleet's claim would accept it, and then match no machine.
fn first_placeholder(text: &str) -> Option<(usize, &'static str)> {
    const PLACEHOLDERS: [&str; 5] = ["<ACCOUNT>", "<ID>", "<PROJECT>", "<ROLE>", "<SUBSCRIPTION>"];
    let is_field =
        |line: &str| ["account", "claims", "iss", "keys"].contains(&line.split('=').next().unwrap_or_default().trim());
    let mut fields = (1..).zip(text.lines()).filter(|(_, line)| is_field(line));
    fields.find_map(|(number, line)| Some((number, PLACEHOLDERS.into_iter().find(|word| line.contains(word))?)))
}

impl TenantFile {
    /// Returns its path if it names no scope.
    pub(super) fn unscoped_path(&self) -> Option<&Path> {
        self.content.scope.is_none().then_some(&self.path)
    }

    /// Returns what the file wants. It may refer to namespaces, keyrings and machines that only the tenant has.
    pub(super) fn for_tenant(&self, env: &Env, present: &mut Present) -> Result<Wanted, AdminError> {
        let (file, mut wanted) = (&self.content, Wanted::default());
        self.value(&file.tenant, "tenant", |named| match present.tenant().name() {
            name if name == named => Ok(()),
            name => Err(format!("the selected tenant is {name}; select the file's tenant with --tenant")),
        })?;
        wanted.scope = self.scope(&mut wanted.setup, present)?;
        self.places(&mut wanted.setup, present)?;
        self.rights(&mut wanted.setup, present)?;
        self.evidence(&mut wanted)?;
        for (name, entry) in &file.fleets {
            let (name, fleet) =
                (self.value(entry, "fleets", |_| exact_name(name))?, self.fleet(name, entry, &wanted.setup, present)?);
            wanted.setup.fleets.insert(name, vec![fleet]);
        }
        let principals = names::principal_names(env, present.tenant());
        for (path, entry) in &file.clients {
            let mut client = self.client(path, entry, &wanted.setup, present)?;
            let find = |text: &String| match text.parse::<PrincipalId>() {
                Ok(agent) => Ok(agent),
                Err(_) => gateways::find(&mut present.part, &principals, text),
            };
            // A gateway can enrol only after the rest of the file is in effect.
            match entry.get_ref().gateways.get_ref().iter().map(find).collect() {
                Ok(agents) => client.gateways = agents,
                Err(error) => _ = wanted.without_gateways.insert(path.clone(), error),
            }
            wanted.setup.clients.insert(path.clone(), client);
        }
        for entry in &file.except {
            let path = self.value(entry, "except", |path| scope(path, &wanted.setup, present))?;
            if path == wanted.scope || !contains(&wanted.scope, &path) {
                return Err(self.fault(entry, "except", "name a namespace or keyring below the file's scope"));
            }
            if let Some(inside) = team_files::entry_in(&wanted.setup, &path) {
                return Err(self.fault(
                    entry,
                    "except",
                    format!("this file has an entry for {inside}; move it to the other file"),
                ));
            }
            wanted.except.insert(path);
        }
        Ok(wanted)
    }

    /// Returns the file's scope, after checking that all entries are inside it. A scope that is no keyring is a namespace to create.
    fn scope(&self, setup: &mut Setup, present: &Present) -> Result<String, AdminError> {
        let file = &self.content;
        let Some(named) = file.scope.as_ref().filter(|scope| scope.get_ref() != TENANT) else {
            return Ok(TENANT.to_owned());
        };
        let (scope, with_parents) = (named.get_ref(), self.value(named, "scope", |path| with_parents(path))?);
        if !file.keyrings.contains_key(scope) && !present.setup.keyrings.contains_key(scope) && present.shows(scope) {
            setup.namespaces.extend(with_parents);
        }
        let inside = |path: &str| match contains(scope, path) {
            true => Ok(()),
            false => {
                Err(format!("{} is outside of the file's scope {scope}; move it to another file", printable(path)))
            }
        };
        for path in file.namespaces.iter().filter(|path| !contains(path.get_ref(), scope)) {
            self.value(path, "namespaces", |path| inside(path))?;
        }
        file.keyrings.iter().try_for_each(|(path, entry)| self.value(entry, "keyrings", |_| inside(path)))?;
        file.quotas.iter().try_for_each(|(path, entry)| self.value(entry, "quotas", |_| inside(path)))?;
        file.policies.iter().try_for_each(|(path, entry)| self.value(entry, "policies", |_| inside(path)))?;
        file.clients.iter().try_for_each(|(path, entry)| self.value(entry, "clients", |_| inside(path)))?;
        file.roles.iter().try_for_each(|entry| self.value(&entry.get_ref().scope, "scope", |path| inside(path)))?;
        for (name, entry) in &file.fleets {
            let fleet = entry.get_ref();
            self.value(&fleet.keyring, "keyring", |path| inside(path))?;
            fleet.scope.iter().try_for_each(|path| self.value(path, "scope", |path| inside(path)))?;
            // Fleets have names in the whole tenant, so the present one can belong to another team.
            let mut known = present.setup.fleets.get(name).into_iter().flatten();
            known.try_for_each(|known| self.value(entry, "fleets", |_| inside(&known.keyring)))?;
        }
        let format::Evidence { join_tokens, clouds, files, keep } = &file.evidence;
        if *join_tokens || [clouds, files, keep].iter().any(|list| !list.is_empty()) || !file.issuers.is_empty() {
            let problem = "`evidence` and `issuers` concern the whole tenant; move them to a file without a scope";
            return Err(self.fault(named, "scope", problem));
        }
        Ok(scope.clone())
    }

    fn places(&self, setup: &mut Setup, present: &Present) -> Result<(), AdminError> {
        for path in &self.content.namespaces {
            setup.namespaces.extend(self.value(path, "namespaces", |path| with_parents(path))?);
        }
        for (path, entry) in &self.content.keyrings {
            let mut parents = self.value(entry, "keyrings", |_| match with_parents(path)? {
                all if all.len() > 1 => Ok(all),
                _ => Err(AdminError::usage(format!("{path} has no namespace")).hint("write NAMESPACE/KEYRING")),
            })?;
            parents.pop();
            setup.namespaces.extend(parents);
            let lease = match entry.get_ref() {
                format::Keyring { class: Class::Quorum, lease: None } => None,
                format::Keyring { class: Class::Leased, lease: Some(lease) } => {
                    Some(self.value(lease, "lease", |text| {
                        text.parse::<Millis>().map_err(AdminError::usage).and_then(crate::keyring::checked_lease)
                    })?)
                }
                _ => {
                    return Err(self.fault(
                        entry,
                        "lease",
                        "a leased keyring needs one, such as \"10m\", and a quorum keyring has none",
                    ));
                }
            };
            setup.keyrings.insert(path.clone(), lease);
        }
        let both = |path: &String| setup.namespaces.contains(path) || present.setup.namespaces.contains(path);
        if let Some((path, entry)) = self.content.keyrings.iter().find(|(path, _)| both(path)) {
            return Err(self.fault(entry, "keyrings", format!("{path} is also a namespace; choose another name")));
        }
        match setup.namespaces.iter().find(|path| present.setup.keyrings.contains_key(*path)) {
            Some(path) => {
                Err(self.fault(&self.content.tenant, "tenant", format!("{path} is a keyring there, not a namespace")))
            }
            None => Ok(()),
        }
    }

    fn rights(&self, setup: &mut Setup, present: &Present) -> Result<(), AdminError> {
        for (path, keys) in &self.content.quotas {
            let scope = self.value(keys, "quotas", |_| scope(path, setup, present))?;
            setup.quotas.insert(scope, *keys.get_ref());
        }
        for (path, entry) in &self.content.policies {
            let (text, _) = match entry.get_ref() {
                format::Policy { file: Some(file), text: None } => {
                    self.value(file, "file", |file| evaluation_context::read(&self.next_to(file)))?
                }
                format::Policy { file: None, text: Some(text) } => self
                    .value(text, "text", |text| evaluation_context::parsed(Path::new("in this text"), text.clone()))?,
                _ => return Err(self.fault(entry, "policies", "a policy has either `file` or `text`")),
            };
            let scope = self.value(entry, "policies", |_| scope(path, setup, present))?;
            setup.policies.insert(scope, vec![comparable(&text)]);
        }
        for entry in &self.content.roles {
            let format::Roles { name, id, roles, scope: path, until } = entry.get_ref();
            let holding = Holding {
                name: self.value(name, "name", |name| exact_name(name))?,
                until: until.as_ref().map(|until| self.value(until, "until", |text| date(text))).transpose()?,
            };
            let scope = self.value(path, "scope", |path| scope(path, setup, present))?;
            for role in self.value(roles, "roles", |roles| known(roles, Role::KNOWN))? {
                if setup.roles.insert(RoleKey { scope: scope.clone(), holder: *id, role }, holding.clone()).is_some() {
                    return Err(self.fault(
                        roles,
                        "roles",
                        format!("an earlier entry already gives this id the role {role} in {scope}"),
                    ));
                }
            }
        }
        Ok(())
    }

    fn evidence(&self, wanted: &mut Wanted) -> Result<(), AdminError> {
        let format::Evidence { join_tokens, clouds, files, keep } = &self.content.evidence;
        if *join_tokens {
            wanted.sources.push((Source::JoinTokens, EvidenceKind::JoinToken, vec![join::TRUSTED.to_vec()]));
        }
        for name in clouds {
            let cloud: Cloud = self.value(name, "clouds", |name| name.parse())?;
            let roots = cloud.certificates().into_iter().map(|(_, root)| root).collect();
            wanted.sources.push((Source::Cloud(name.get_ref().clone(), cloud), cloud.kind, roots));
        }
        for file in files {
            let path = self.next_to(file.get_ref());
            let (kind, roots) = self.value(file, "files", |_| trust::entries_in(&path))?;
            wanted.sources.push((Source::File(path), kind, roots));
        }
        for text in keep {
            wanted.kept.insert(BlobHash::from_bytes(self.value(text, "keep", |text| hash::read(text))?));
        }
        for (name, entry) in &self.content.issuers {
            let format::Issuer { iss, keys, authority } = entry.get_ref();
            let new = NewIssuer {
                name: self.value(entry, "issuers", |_| exact_name(name))?,
                iss: iss.clone(),
                keys: match keys.get_ref() {
                    address if address.contains("://") => address.clone(),
                    file => self.next_to(file).display().to_string(),
                },
                authority: authority.as_deref().map(|file| self.next_to(file)),
            };
            let issuer: Issuer = self.value(keys, "keys", |_| new.read())?;
            wanted.setup.issuers.insert(new.name, vec![issuer]);
        }
        Ok(())
    }

    fn fleet(
        &self,
        name: &str,
        entry: &Spanned<format::Fleet>,
        setup: &Setup,
        present: &Present,
    ) -> Result<Fleet, AdminError> {
        let file = entry.get_ref();
        let account: fleet::Account = self.value(&file.account, "account", |text| text.parse())?;
        let options = FleetOptions {
            account: Some(account.clone()),
            issuer: file.issuer.clone(),
            claims: claim_options(&file.claims),
            whole_subscription: file.whole_subscription,
            hourly: file.hourly,
            term: file.term.as_ref().map(|term| self.value(term, "term", |text| text.parse())).transpose()?,
            ..FleetOptions::default()
        };
        let (cloud, hourly, term) = self.value(entry, "fleets", |_| options.of_new_fleet(name, &account))?;
        self.value(entry, "issuer", |_| {
            cloud.rule().map_or(Ok(()), |rule| known_issuer(&rule.issuer, setup, present))
        })?;
        let keyring = self.value(&file.keyring, "keyring", |path| quorum_keyring(path, setup, present))?;
        let scope = match &file.scope {
            Some(path) => self.value(path, "scope", |path| scope(path, setup, present))?,
            None => keyring.clone(),
        };
        Ok(Fleet { account: format!("{}:{}", cloud.provider(), account.id), cloud, keyring, scope, hourly, term })
    }

    /// Returns a client without its gateways.
    fn client(
        &self,
        path: &str,
        entry: &Spanned<format::Client>,
        setup: &Setup,
        present: &Present,
    ) -> Result<Client, AdminError> {
        let format::Client { protocol, gateways, operations, hourly, login } = entry.get_ref();
        self.value(entry, "clients", |_| {
            let (keyring, name) = names::parent_and_name(path)?;
            exact_name(name).and_then(|_| quorum_keyring(keyring, setup, present))
        })?;
        self.value(entry, "protocol", |_| known(&[*protocol], ClientProtocol::KNOWN))?;
        self.value(gateways, "gateways", |all| all.first().map(drop).ok_or("name at least one machine"))?;
        let (usual_operations, usual_hourly) = protocols::defaults(*protocol);
        let in_range = |hourly: &u32| match (1..=limits::CLIENT_HOURLY).contains(hourly) {
            true => Ok(*hourly),
            false => Err(format!("it has to be 1 to {}", limits::CLIENT_HOURLY)),
        };
        let rule = |login: &format::Login| {
            let max_age = login.max_age.as_ref().map(|age| self.value(age, "max_age", |text| text.parse()));
            let tokens =
                self.value(entry, "login", |_| issuer::rule::read_login(&login.issuer, &claim_options(&login.claims)))?;
            self.value(entry, "login", |_| known_issuer(&tokens.issuer, setup, present))?;
            let (audience, max_age) =
                (login.audience.trim().to_owned(), max_age.transpose()?.unwrap_or(DEFAULT_MAX_AGE));
            let rule = LoginRule { tokens, audience, max_age };
            self.value(entry, "login", |_| rule.check()).map(|()| rule)
        };
        let login = login.as_ref().map(rule).transpose()?;
        let is_for_volumes = login.as_ref().is_some_and(LoginRule::is_for_volumes);
        Ok(Client {
            protocol: *protocol,
            gateways: BTreeSet::new(),
            operations: match operations {
                Some(all) => self.value(all, "operations", |all| known(all, ClientOperation::KNOWN))?,
                None if is_for_volumes => volumes::OPERATIONS.into(),
                None => usual_operations.into_iter().collect(),
            },
            hourly: hourly.as_ref().map_or(Ok(usual_hourly), |hourly| self.value(hourly, "hourly", in_range))?,
            login,
        })
    }

    /// Resolves a path in the file from the file's own directory.
    fn next_to(&self, file: &str) -> PathBuf {
        self.path.parent().unwrap_or(Path::new("")).join(file)
    }

    /// Converts a value. An error gets its line and field.
    fn value<T, U, E: Display>(
        &self,
        at: &Spanned<T>,
        field: &str,
        read: impl FnOnce(&T) -> Result<U, E>,
    ) -> Result<U, AdminError> {
        read(at.get_ref()).map_err(|problem| self.fault(at, field, problem))
    }

    fn fault<T>(&self, at: &Spanned<T>, field: &str, problem: impl Display) -> AdminError {
        let (line, problem) = (text::line_of(&self.text, at.span().start), with_fields(problem.to_string()));
        AdminError::new(ErrorKind::Content, format!("{}, line {line}, {field}: {problem}", self.path.display()))
    }
}

/// Adds the fields for the options that a problem names, because the file shares its checks with the commands.
fn with_fields(problem: String) -> String {
    let words = || problem.split(|letter: char| !letter.is_ascii_lowercase() && letter != '-');
    let named = FIELDS.iter().filter(|(option, _)| words().any(|word| word == *option));
    let named: Vec<String> = named.map(|(option, field)| format!("{option} is `{field}`")).collect();
    if named.is_empty() { problem } else { format!("{problem} (in this file, {})", list_words(&named)) }
}

/// Accepts a name only as the tenant would store it, because the next run compares the two.
fn exact_name(text: &str) -> Result<String, AdminError> {
    match names::new_name(text)? {
        name if name == text => Ok(name),
        name => Err(AdminError::usage(format!("write `{}` as `{name}`", printable(text)))),
    }
}

/// Returns the paths of all namespaces around a path, and then the path.
fn with_parents(path: &str) -> Result<Vec<String>, AdminError> {
    let parts: Vec<String> = path.split('/').map(exact_name).collect::<Result<_, _>>()?;
    Ok((1..=parts.len()).map(|end| parts[..end].join("/")).collect())
}

fn scope(path: &str, setup: &Setup, present: &Present) -> Result<String, AdminError> {
    if setup.has_scope(path) || present.setup.has_scope(path) || !present.shows(path) {
        return Ok(path.to_owned());
    }
    Err(AdminError::usage(format!("neither the file nor the tenant has a namespace or keyring `{}`", printable(path)))
        .hint(format!("write its whole path, or {TENANT} for the tenant")))
}

fn quorum_keyring(path: &str, setup: &Setup, present: &Present) -> Result<String, AdminError> {
    match setup.keyrings.get(path).or_else(|| present.setup.keyrings.get(path)) {
        Some(Some(_)) => Err(AdminError::usage(format!("keyring {path} is leased")).hint("name a quorum keyring")),
        None if present.shows(path) => {
            Err(AdminError::usage(format!("neither the file nor the tenant has a keyring `{}`", printable(path)))
                .hint("add it to `keyrings`"))
        }
        Some(None) | None => Ok(path.to_owned()),
    }
}

fn known_issuer(name: &str, setup: &Setup, present: &Present) -> Result<(), AdminError> {
    // The tenant's fleets and clients can still name an issuer that was distrusted.
    let of_fleets = present.setup.fleets.values().flatten().filter_map(|fleet| fleet.cloud.rule());
    let of_clients = present.setup.clients.values().filter_map(|client| Some(&client.login.as_ref()?.tokens));
    let in_use = of_fleets.chain(of_clients).map(|rule| &rule.issuer);
    let mut known = setup.issuers.keys().chain(present.setup.issuers.keys()).chain(in_use);
    if !present.is_whole() || known.any(|known| known == name) {
        return Ok(());
    }
    let what = format!("neither the file nor the tenant has an issuer `{}`", printable(name));
    Err(AdminError::usage(what).hint("add it to `issuers`"))
}

fn date(text: &str) -> Result<WallTime, String> {
    match text.parse().map_err(|error| format!("{error}"))? {
        TimeInput::At(time) => Ok(in_seconds(time)),
        TimeInput::Away(_) => {
            Err("write a date such as \"2027-06-30\", because each run would extend a duration".to_owned())
        }
    }
}

/// Accepts a list with at least one value, if this version knows them all.
fn known<T: Ord + Copy + Display>(values: &[T], all: &[T]) -> Result<BTreeSet<T>, String> {
    match values.is_empty() || values.iter().any(|value| !all.contains(value)) {
        true => Err(format!("choose from {}", all.iter().map(T::to_string).collect::<Vec<_>>().join(", "))),
        false => Ok(values.iter().copied().collect()),
    }
}
