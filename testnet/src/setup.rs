//! The commands that set up a tenant, shared by the demo, tests and benchmarks.

use std::fs;
use std::time::Duration;

use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::system::{random_bytes, wall};
use keymesh_wire::api::{DocumentStatements, Submit, Submitted};
use keymesh_wire::body::{Body, NodeCard, Person, Placement, TenantGenesis};
use keymesh_wire::ids::{DocumentId, Nonce, RootId, TenantId};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;
use serde_json::Value;

use crate::error::TestnetError;
use crate::metadata::{CERTIFICATE_FILE, make_signer};
use crate::testnet::{TIMEOUT, Testnet, parsed};
use crate::tool::Json;

#[derive(Debug, Clone)]
pub struct Tenant {
    pub name: &'static str,
    pub id: String,
    /// Its admins. The first one runs commands, the others endorse.
    pub admins: Vec<&'static str>,
}

/// The option for tenants whose tests are not about backups.
pub(crate) const DISPOSABLE: &str = "--disposable";

const POLICY: &str = "\
permit (principal, action == Action::\"release\", resource)
when { context.launched_by == \"deploy\" };
";

impl Testnet {
    /// Sets up and starts all nodes, and admits them: the first founder proposes, the others endorse.
    pub fn begin(&mut self, founders: &[&str]) -> Result<(), TestnetError> {
        self.found("testnet", founders, founders.len())?;
        self.init_nodes()?;
        self.start(&self.all())?;
        let proposed = self.propose_admission(founders[0])?;
        self.endorse_all(&proposed, &founders[1..])?;
        self.wait_connected(&self.all(), TIMEOUT)?;
        Ok(())
    }

    /// Proposes to admit all nodes with their invites.
    pub fn propose_admission(&self, founder: &str) -> Result<Json, TestnetError> {
        let invites = self.nodes.iter().map(|node| node.dir.join("invite.json").into_os_string());
        let line = ["node", "admit"].map(Into::into).into_iter().chain(invites);
        self.cli_as(founder).json(line)
    }

    /// Endorses every pending statement of `proposed`, as each of `people` in turn.
    pub fn endorse_all(&self, proposed: &Json, people: &[&str]) -> Result<(), TestnetError> {
        let waiting = waiting(proposed)?;
        if waiting.is_empty() {
            return Ok(());
        }
        for person in people {
            let line = ["endorse".to_owned()].into_iter().chain(waiting.iter().cloned());
            self.cli_as(person).json(line)?;
        }
        Ok(())
    }

    /// Creates a tenant on the nodes of these zones, as its first admin.
    pub fn create_tenant(
        &self,
        name: &'static str,
        admins: &[&'static str],
        zones: &[&str],
    ) -> Result<Tenant, TestnetError> {
        self.create_tenant_with(name, admins, zones, &[DISPOSABLE.to_owned()])
    }

    /// Like [`Testnet::create_tenant`], with only these further options.
    pub(crate) fn create_tenant_with(
        &self,
        name: &'static str,
        admins: &[&'static str],
        zones: &[&str],
        options: &[String],
    ) -> Result<Tenant, TestnetError> {
        let mut line = [&["tenant", "create", name].map(str::to_owned), options].concat();
        for admin in admins {
            self.new_person(admin)?;
            line.push(format!("--admin={admin}={}", self.key_of(admin).display()));
        }
        line.push(format!("--endorsements={}", admins.len()));
        line.push("--zones".to_owned());
        line.extend(zones.iter().map(|zone| (*zone).to_owned()));
        let id = self.cli_as(admins[0]).json(&line)?.text("/tenant")?;
        Ok(Tenant { name, id, admins: admins.to_vec() })
    }

    /// Creates a tenant on all nodes that has no masks, as 0.5.0 did at level 6. No command does that any more.
    pub fn create_tenant_without_masks(
        &self,
        name: &'static str,
        admins: &[&'static str],
        level: Level,
    ) -> Result<Tenant, TestnetError> {
        let members = self.members()?;
        let person = |name: &&str| Ok(Person { principal: parsed(&self.new_person(name)?)?, name: (*name).to_owned() });
        let place = |card: &NodeCard| {
            let NodeCard { node, sealing, zone, provider, .. } = card.clone();
            Placement { node, sealing, zone, provider, lessee: true, own: false }
        };
        let genesis = TenantGenesis {
            mesh: members.mesh(),
            name: name.to_owned(),
            admins: admins.iter().map(person).collect::<Result<_, TestnetError>>()?,
            endorsements: admins.len() as u8,
            nodes: members.nodes().map(place).collect(),
            salt: Nonce::from_bytes(random_bytes()),
        };
        let disposable = (level > Level(6)).then_some(Body::RequireBackup(None));
        let (founder, mut signed) = (self.identity_of(admins[0])?, Vec::<CheckedStatement>::new());
        for body in [Body::TenantGenesis(genesis), Body::AdoptLevel(level)].into_iter().chain(disposable) {
            let (document, parent) = (signed.first().map(CheckedStatement::document), signed.last());
            let next =
                CheckedStatement::sign(&body, document, Vec::from_iter(parent.map(|one| one.id())), wall(), &founder);
            signed.push(next.map_err(|error| TestnetError::Unexpected(error.to_string()))?);
        }
        let submit =
            Submit { statements: signed.iter().map(|one| one.bytes().to_vec()).collect(), ..Submit::default() };
        for node in &self.nodes {
            let _: Submitted = node.client()?.post_json("/v1/statements", &submit)?;
        }
        Ok(Tenant { name, id: TenantId::from(signed[0].id()).to_string(), admins: admins.to_vec() })
    }

    /// Reads a person's key from its file.
    pub(crate) fn identity_of(&self, name: &str) -> Result<Identity, TestnetError> {
        let error = |error| TestnetError::Unexpected(format!("cannot read the key file of {name}: {error}"));
        keyfile::load(&self.key_of(name), KeyKind::Person).map_err(error)
    }

    /// Runs a command as the tenant's first admin.
    pub fn run_as_admin(&self, tenant: &Tenant, line: &[&str]) -> Result<Json, TestnetError> {
        self.cli_as(tenant.admins[0]).with(["--tenant", &tenant.id]).json(line)
    }

    /// Runs a command as the tenant's first admin, and endorses its proposals as the others.
    pub fn run_endorsed(&self, tenant: &Tenant, line: &[&str]) -> Result<Json, TestnetError> {
        let proposed = self.run_as_admin(tenant, line)?;
        self.endorse_all(&proposed, &tenant.admins[1..])?;
        Ok(proposed)
    }

    /// Creates a root among these nodes. Returns its id and the time from the last endorsement until the last custodian
    /// attested it, by the times in their signed statements.
    pub fn create_root(
        &self,
        tenant: &Tenant,
        custodians: &[&str],
        threshold: usize,
    ) -> Result<(String, Duration), TestnetError> {
        let threshold = threshold.to_string();
        let mut line = vec!["root", "create", "--threshold", &threshold, "--custodians"];
        line.extend(custodians);
        let proposed = self.run_as_admin(tenant, &line)?;
        self.agree_on_root(tenant, &proposed)
    }

    /// Endorses a proposed root as the other admins and waits until it is live. Returns the same as
    /// [`Testnet::create_root`].
    pub(crate) fn agree_on_root(&self, tenant: &Tenant, proposed: &Json) -> Result<(String, Duration), TestnetError> {
        let root = proposed.text("/root")?;
        self.endorse_all(proposed, &tenant.admins[1..])?;
        let wait = format!("--wait={}s", TIMEOUT.as_secs());
        self.run_as_admin(tenant, &["root", "status", &wait])?;
        let id: RootId = parsed(&root)?;
        let (mut agreed, mut attested) = (0, 0);
        for statement in self.statements(tenant)? {
            let time = statement.time().0;
            match statement.body() {
                Some(Body::ProposeRoot(_)) if RootId::from(statement.id()) == id => agreed = agreed.max(time),
                Some(Body::Endorse(target)) if RootId::from(*target) == id => agreed = agreed.max(time),
                Some(Body::AttestRoot(attestation)) if attestation.root == id => attested = attested.max(time),
                _ => {}
            }
        }
        Ok((root, Duration::from_millis(attested.saturating_sub(agreed))))
    }

    /// Creates what a release needs in addition to a root and keys: the trusted certificate that signs instance
    /// identities, the launcher `deploy`, the namespace `payments`, and a policy that releases keys to instances that
    /// `deploy` launched.
    pub(crate) fn set_up_releases(&self, tenant: &Tenant) -> Result<(), TestnetError> {
        make_signer(&self.dir)?;
        let certificate = self.dir.join(CERTIFICATE_FILE);
        self.run_endorsed(tenant, &["evidence", "trust", "--cert", &certificate.to_string_lossy()])?;
        self.new_person("deploy")?;
        let launcher = format!("deploy={}", self.key_of("deploy").display());
        self.run_endorsed(tenant, &["launcher", "add", &launcher])?;
        self.run_as_admin(tenant, &["namespace", "create", "payments"])?;
        let file = self.dir.join("payments.cedar");
        fs::write(&file, POLICY).map_err(TestnetError::io("write", &file))?;
        self.run_endorsed(tenant, &["policy", "set", "payments", "--file", &file.to_string_lossy()])?;
        Ok(())
    }

    /// Waits until the tenant has a block with at least this number.
    pub(crate) fn wait_block(&self, tenant: &Tenant, number: u64) -> Result<Duration, TestnetError> {
        self.wait("final rights", TIMEOUT, || {
            let is = self.run_as_admin(tenant, &["tenant", "show"])?.value["block"].as_u64().unwrap_or_default();
            Ok(if is >= number { Ok(()) } else { Err(format!("block {is}")) })
        })
    }

    /// Returns a tenant's statements, from the first node that shows them to the tenant's first admin.
    pub fn statements(&self, tenant: &Tenant) -> Result<Vec<CheckedStatement>, TestnetError> {
        let id: TenantId = parsed(&tenant.id)?;
        let path = format!("/v1/documents/{}", DocumentId::from(id));
        let admin = self.identity_of(tenant.admins[0])?;
        let mut last = None;
        for node in &self.nodes {
            let asked = node.client().and_then(|client| client.open_session(&admin, id)?.get_json(&path));
            let document: DocumentStatements = match asked {
                Ok(document) => document,
                Err(error) => {
                    last = Some(error);
                    continue;
                }
            };
            let checked = document.statements.iter().map(|bytes| {
                CheckedStatement::from_bytes(bytes)
                    .map_err(|error| TestnetError::Unexpected(format!("invalid statement of {}: {error}", tenant.name)))
            });
            return checked.collect();
        }
        Err(last.map_or_else(|| TestnetError::Unexpected("there are no nodes".into()), TestnetError::from))
    }
}

/// Returns the statements in a command's output that need more endorsements.
///
/// # Errors
/// [`TestnetError::Answer`] if the output has no list of statements.
pub fn waiting(proposed: &Json) -> Result<Vec<String>, TestnetError> {
    let waits = |statement: &&Value| statement["missing_endorsements"].as_u64().is_some_and(|missing| missing > 0);
    let statements = proposed.list("/statements")?.iter().filter(waits);
    Ok(statements.filter_map(|statement| statement["statement"].as_str().map(str::to_owned)).collect())
}
