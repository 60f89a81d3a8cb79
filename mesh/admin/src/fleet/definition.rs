//! Combines the options of a command with the definition in force.
//!
//! Omitted options never come from a proposal, because an admin would then agree to values without having seen them.

use std::str::FromStr;

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{CustodyClass, FleetCloud, Inheritance, NewFleet, Scope, TokenRule};
use keymesh_wire::ids::KeyringId;
use keymesh_wire::limits;
use keymesh_wire::time::Millis;

use super::rule::{self, Account, Cloud};
use crate::error::AdminError;
use crate::issuer;
use crate::session::names;
use crate::text::names::{keyring_path, scope_path};
use crate::text::time::parse_age;

const DEFAULT_HOURLY: u32 = 100;
const DEFAULT_TERM: Millis = Millis::seconds(30 * 24 * 3600);

/// The options of `keymesh fleet add`. Empty ones keep their values if the fleet exists.
#[derive(Debug, Clone, Default)]
pub struct FleetOptions {
    pub account: Option<Account>,
    pub issuer: Option<String>,
    /// All claims of the rule, as `NAME=VALUE`.
    pub claims: Vec<String>,
    /// True to accept that every machine of an Azure subscription can enrol.
    pub whole_subscription: bool,
    /// The path or id of a quorum keyring, which is created if it is missing.
    pub keyring: Option<String>,
    pub scope: Option<String>,
    pub hourly: Option<u32>,
    pub term: Option<Millis>,
    /// True to add a permit even if a person wrote a policy for the keyring.
    pub permit: bool,
    /// True to let each member get all keys of the keyring.
    pub shared: bool,
}

impl FleetOptions {
    /// Returns the cloud, the hourly limit and the term that a fleet gets from these options alone.
    pub(crate) fn of_new_fleet(&self, name: &str, account: &Account) -> Result<(FleetCloud, u32, Millis), AdminError> {
        let none = InForce { name: name.to_owned(), definitions: Vec::new() };
        let (hourly, term) = none.limits(self)?;
        Ok((none.cloud(self, account)?, hourly, term))
    }
}

/// The time for which an owner must be silent before a member with its disk inherits the key, or `never`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InheritAfter(pub(super) Option<Millis>);

impl FromStr for InheritAfter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "never" {
            return Ok(Self(None));
        }
        let after = parse_age(text).ok().filter(|after| (Inheritance::SHORTEST..=Inheritance::LONGEST).contains(after));
        after.map(|after| Self(Some(after))).ok_or_else(|| "write a time from 5m to 7d, or `never`".to_owned())
    }
}

/// The definitions of a fleet that are in force: none for a new one, and several in a conflict.
#[derive(Debug)]
pub(super) struct InForce {
    pub(super) name: String,
    pub(super) definitions: Vec<NewFleet>,
}

impl InForce {
    pub(super) fn of(tenant: &TenantState, name: &str) -> Self {
        let all =
            tenant.fleets.get(name).into_iter().flat_map(|fleet| fleet.conflicts.iter().chain([&fleet.definition]));
        Self { name: name.to_owned(), definitions: all.cloned().collect() }
    }

    /// Returns the value that was `given`, or else the one that all definitions have.
    pub(super) fn value<T: PartialEq>(
        &self,
        flag: &str,
        given: Option<T>,
        field: impl Fn(&NewFleet) -> Option<T>,
    ) -> Result<Option<T>, AdminError> {
        let kept = self.definitions.first().and_then(&field);
        if given.is_some() || self.definitions.iter().all(|other| field(other) == kept) {
            return Ok(given.or(kept));
        }
        Err(AdminError::usage(format!("the definitions of fleet {} differ in {flag}", self.name))
            .hint(format!("pass the right value; `keymesh fleet show {}` lists them", self.name)))
    }

    /// Returns the next definition.
    pub(super) fn changed(
        &self,
        tenant: &TenantState,
        options: &FleetOptions,
        keyring: KeyringId,
    ) -> Result<NewFleet, AdminError> {
        let account = self.required("--account", options.account.clone(), |fleet| Some(Account::of(fleet)))?;
        let (cloud, path) = (self.cloud(options, &account)?, keyring_path(tenant, &keyring));
        if tenant.keyrings.get(&keyring).is_none_or(|known| known.class != CustodyClass::Quorum) {
            return Err(AdminError::usage(format!(
                "keyring {path} is leased, but machines create keys only in quorum keyrings"
            ))
            .hint("name another one, or a new one"));
        }
        let named = options.scope.as_deref().map(|text| names::scope(tenant, text)).transpose()?;
        let wider = |fleet: &NewFleet| Some(fleet.scope).filter(|scope| *scope != Scope::Keyring(fleet.keyring));
        let scope = self.value("--scope", named, wider)?.unwrap_or(Scope::Keyring(keyring));
        if !tenant.covers(&scope, &Scope::Keyring(keyring)) {
            return Err(AdminError::usage(format!(
                "keyring {path} is outside of the scope {}",
                scope_path(tenant, &scope)
            ))
            .hint("pass a --scope that contains it"));
        }
        let (hourly, term) = self.limits(options)?;
        Ok(NewFleet { name: self.name.clone(), cloud, account: account.id, keyring, scope, hourly, term })
    }

    /// Returns the hourly limit and the term.
    fn limits(&self, options: &FleetOptions) -> Result<(u32, Millis), AdminError> {
        let hourly = self.value("--hourly", options.hourly, |fleet| Some(fleet.hourly))?.unwrap_or(DEFAULT_HOURLY);
        if !(1..=limits::FLEET_HOURLY).contains(&hourly) {
            return Err(AdminError::usage(format!("--hourly has to be 1 to {}", limits::FLEET_HOURLY)));
        }
        let term = self.value("--term", options.term, |fleet| Some(fleet.term))?.unwrap_or(DEFAULT_TERM);
        if !(limits::TERM_MIN_MS..=limits::TERM_MAX_MS).contains(&term.0) {
            return Err(AdminError::usage("--term has to be 10 seconds to 366 days"));
        }
        Ok((hourly, term))
    }

    /// Describes what a new definition does not change for the present members.
    pub(super) fn unaffected_members(&self, new: &NewFleet) -> Vec<String> {
        let differs = |test: fn(&NewFleet, &NewFleet) -> bool| self.definitions.iter().any(|old| test(old, new));
        let notes = [
            (
                differs(|old, new| (&old.cloud, &old.account) != (&new.cloud, &new.account)),
                "the new rule stops only enrolments and renewals: members that no longer match get keys until their term ends. \
                 To refuse one now: keymesh revoke MACHINE",
            ),
            (
                differs(|old, new| (old.keyring, old.scope) != (new.keyring, new.scope)),
                "members keep the keyring and the scope of their first enrolment, also when they renew",
            ),
            (
                differs(|old, new| (old.keyring, old.cloud.provider()) != (new.keyring, new.cloud.provider())),
                "new machines cannot use the previous join file, so replace it in the launch template",
            ),
            (differs(|old, new| old.term != new.term), "present memberships keep their end until they are renewed"),
        ];
        notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| format!("note: {note}")).collect()
    }

    fn required<T: PartialEq>(
        &self,
        flag: &str,
        given: Option<T>,
        field: impl Fn(&NewFleet) -> Option<T>,
    ) -> Result<T, AdminError> {
        self.value(flag, given, field)?.ok_or_else(|| {
            AdminError::usage(format!("fleet {} needs {flag}, because no definition with one is in effect", self.name))
                .hint("see `keymesh fleet add --help`")
        })
    }

    fn cloud(&self, options: &FleetOptions, account: &Account) -> Result<FleetCloud, AdminError> {
        let is_confirmed =
            !self.definitions.is_empty() && self.definitions.iter().all(|old| Account::of(old) == *account);
        match account.cloud {
            Cloud::Aws | Cloud::Gcp if options.whole_subscription => {
                Err(AdminError::usage("--whole-subscription is only for Azure").hint("leave it out"))
            }
            Cloud::Aws => rule::for_aws(&account.id, self.rule(options)?),
            Cloud::Gcp => rule::for_google(self.rule(options)?),
            Cloud::Azure if options.issuer.is_some() || !options.claims.is_empty() => {
                Err(AdminError::usage("Azure proves only a machine's subscription, so its fleets have no rule")
                    .hint("leave out --issuer and --claim"))
            }
            Cloud::Azure if options.whole_subscription || is_confirmed => Ok(FleetCloud::Azure),
            Cloud::Azure => Err(AdminError::usage(format!(
                "every machine in subscription {} could enrol, because Azure proves no role",
                account.id
            ))
            .hint("if you accept that, pass --whole-subscription")),
        }
    }

    fn rule(&self, options: &FleetOptions) -> Result<TokenRule, AdminError> {
        let issuer = options.issuer.as_deref().map(names::new_name).transpose()?;
        let issuer = self.required("--issuer", issuer, |fleet| Some(fleet.cloud.rule()?.issuer.clone()))?;
        if !options.claims.is_empty() {
            return issuer::rule::read(&issuer, &options.claims);
        }
        Ok(TokenRule {
            issuer,
            claims: self.required("--claim", None, |fleet| Some(fleet.cloud.rule()?.claims.clone()))?,
        })
    }
}
