//! The basis of most scenarios: a tenant with its users, a root, keys, and an instance that requests them.
//!
//! All functions use the programs' own commands, and fail the step if a promise is broken.

use std::time::Duration;

use serde_json::Value;

use crate::error::{TestnetError, promised};
use crate::instance::{Instance, Launch, NO_ANSWER};
use crate::load::{KeyRequestResult, Load};
use crate::report::Observed;
use crate::setup::Tenant;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Json;

/// The time until all nodes must have the same data.
pub(crate) const EQUAL: Duration = TIMEOUT;

/// A mesh with its current tenant and instance.
#[derive(Debug)]
pub(crate) struct ScenarioMesh {
    pub net: Testnet,
    tenant: Option<Tenant>,
    instance: Option<Instance>,
    /// Instances that request keys while other steps run.
    pub load: Option<Load>,
}

/// A response without a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The stable code.
    pub code: String,
    /// The message for users.
    pub message: String,
}

impl ScenarioMesh {
    /// Creates the state for a mesh whose nodes are not started yet.
    pub fn new(net: Testnet) -> Self {
        Self { net, tenant: None, instance: None, load: None }
    }

    /// Starts and admits all nodes, and creates a tenant in all zones whose admins must all endorse changes.
    pub fn begin(
        &mut self,
        founders: &[&str],
        tenant: &'static str,
        admins: &[&'static str],
    ) -> Result<(), TestnetError> {
        let mut zones: Vec<&str> = self.net.nodes.iter().map(|node| node.place.zone).collect();
        zones.sort_unstable();
        zones.dedup();
        self.begin_in(founders, tenant, admins, &zones)
    }

    /// Like [`ScenarioMesh::begin`], but places the tenant in these zones only.
    pub(crate) fn begin_in(
        &mut self,
        founders: &[&str],
        tenant: &'static str,
        admins: &[&'static str],
        zones: &[&str],
    ) -> Result<(), TestnetError> {
        self.net.begin(founders)?;
        self.create_tenant(tenant, admins, zones)?;
        let mut placed = self.net.all();
        placed.retain(|node| zones.contains(&self.net.nodes[*node].place.zone));
        self.net.wait_equal(&placed, EQUAL)?;
        Ok(())
    }

    /// Creates the tenant for the next commands, on nodes that are already admitted.
    pub fn create_tenant(
        &mut self,
        name: &'static str,
        admins: &[&'static str],
        zones: &[&str],
    ) -> Result<(), TestnetError> {
        self.tenant = Some(self.net.create_tenant(name, admins, zones)?);
        Ok(())
    }

    /// Sets the tenant for the next commands.
    pub(crate) fn use_tenant(&mut self, tenant: Tenant) {
        self.tenant = Some(tenant);
    }

    /// Returns the tenant.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] before [`ScenarioMesh::begin`].
    pub fn tenant(&self) -> Result<&Tenant, TestnetError> {
        self.tenant.as_ref().ok_or_else(|| missing("the tenant"))
    }

    /// Sets the admins who run the next commands.
    pub(crate) fn led_by(&mut self, admins: &[&'static str]) {
        if let Some(tenant) = &mut self.tenant {
            tenant.admins = admins.to_vec();
        }
    }

    /// Runs a command as the tenant's first admin.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it fails.
    pub fn run_as_admin(&self, line: &[&str]) -> Result<Json, TestnetError> {
        self.net.run_as_admin(self.tenant()?, line)
    }

    /// Runs a command as the tenant's first admin, which must be refused. Returns the error that it prints.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if it succeeds.
    pub(crate) fn refused_command(&self, line: &[&str]) -> Result<Value, TestnetError> {
        let tenant = self.tenant()?;
        let answer = self.net.cli_as(tenant.admins[0]).with(["--tenant", &tenant.id]).run(line)?;
        promised!(!answer.succeeded(), "`{}` succeeded, but should be refused", answer.command);
        Ok(answer.error())
    }

    /// Runs a command as the tenant's first admin and returns its text output.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it fails.
    pub(crate) fn text_as_admin(&self, line: &[&str]) -> Result<String, TestnetError> {
        let tenant = self.tenant()?;
        let line: Vec<&str> = ["--tenant", &tenant.id].into_iter().chain(line.iter().copied()).collect();
        self.net.text_as(tenant.admins[0], &line)
    }

    /// Waits until the tenant has a block with at least this number.
    pub(crate) fn wait_block(&self, number: u64) -> Result<Duration, TestnetError> {
        self.net.wait_block(self.tenant()?, number)
    }

    /// Proposes a root with these committees, all of which are needed, in the syntax of `keymesh root create`. The
    /// other admins endorse it in [`Testnet::agree_on_root`].
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it is refused.
    pub fn propose_root(&self, committees: &[&str]) -> Result<Json, TestnetError> {
        self.run_as_admin(&root_line(committees))
    }

    /// Creates a keyring in `payments` with one key. `lease` is the lease time in seconds of a leased keyring; without
    /// it, the keyring has the class quorum. Returns the ids of both.
    pub fn keyring(&self, name: &str, lease: Option<u64>) -> Result<(String, String), TestnetError> {
        let path = format!("payments/{name}");
        let lease = lease.map(|seconds| format!("{seconds}s"));
        let mut line = vec!["keyring", "create", &path, "--class"];
        match &lease {
            Some(lease) => line.extend(["leased", "--lease", lease]),
            None => line.push("quorum"),
        }
        let keyring = self.run_as_admin(&line)?.text("/keyring")?;
        let key = self.run_as_admin(&["key", "create", &format!("{path}/web")])?.text("/key")?;
        Ok((keyring, key))
    }

    /// Launches an instance as `deploy`, whose agent knows all nodes. The instance is not enrolled yet.
    pub fn launch(&self, name: &'static str, id: &'static str) -> Result<Instance, TestnetError> {
        let launch = Launch {
            name,
            id,
            zone: "eu-west-1a",
            launcher: "deploy",
            tenant: &self.tenant()?.id,
            nodes: &self.net.all(),
        };
        Instance::launch(&self.net, launch)
    }

    /// Launches and enrols the instance that the next steps use. Returns the output of the enrolment.
    pub fn enrol(&mut self, name: &'static str, id: &'static str) -> Result<Value, TestnetError> {
        let instance = self.launch(name, id)?;
        let enrolled = instance.enrol()?;
        self.instance = Some(instance);
        // Votes are statements, and the next steps send requests to nodes that may not have received all of them yet.
        self.net.wait_equal_where_held(&self.net.all(), EQUAL)?;
        Ok(enrolled.value)
    }

    /// Launches and enrols the instance that the next steps use and a second one, which it returns.
    pub fn enrol_two(&mut self) -> Result<Instance, TestnetError> {
        self.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        let second = self.launch("web-2", "i-0bbbbbbbbbbbbbbb2")?;
        second.enrol()?;
        self.net.wait_equal(&self.net.all(), EQUAL)?;
        Ok(second)
    }

    /// Lets the instance request a key of a quorum keyring continuously, and `second` one of a leased keyring. Each request
    /// is retried for this many seconds.
    pub(crate) fn start_load(
        &mut self,
        second: &Instance,
        quorum: &str,
        leased: &str,
        retry_seconds: u32,
    ) -> Result<(), TestnetError> {
        let all = self.net.all();
        let first = self.instance()?.agent_at(&self.net, &all, retry_seconds);
        let second = second.agent_at(&self.net, &all, retry_seconds);
        self.load = Some(Load::start(vec![
            ("the blind releases", first, quorum.to_owned(), "quorum"),
            ("the leased ones", second, leased.to_owned(), "leased"),
        ]));
        Ok(())
    }

    /// Returns the continuous requests for keys.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if there are none.
    pub fn load(&self) -> Result<&Load, TestnetError> {
        self.load.as_ref().ok_or_else(|| missing("the load"))
    }

    /// Ends the continuous requests, as [`Load::expect_all_released`] does.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if one failed, or if there were none.
    pub(crate) fn end_load(
        &mut self,
        report: &mut Observed,
    ) -> Result<Vec<(&'static str, Vec<KeyRequestResult>)>, TestnetError> {
        self.load.take().ok_or_else(|| missing("the load"))?.expect_all_released(report)
    }

    /// Returns the instance that requests keys.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] before [`ScenarioMesh::enrol`].
    pub fn instance(&self) -> Result<&Instance, TestnetError> {
        self.instance.as_ref().ok_or_else(|| missing("the instance"))
    }

    /// Requests a key from these nodes until one releases it, for at most a minute, because a node that just started is
    /// not ready immediately.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if no node releases it.
    pub fn released(&self, nodes: &[usize], key: &str, class: &str) -> Result<Value, TestnetError> {
        Ok(self.instance()?.get(&self.net, nodes, key, class, 60)?.done()?.value)
    }

    /// Requests a key that none of these nodes may release.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if a node releases it.
    pub fn refused(&self, nodes: &[usize], key: &str, class: &str) -> Result<Refused, TestnetError> {
        let ask = |seconds| self.instance()?.get(&self.net, nodes, key, class, seconds);
        // Wait longer than a node waits for custodians, so that the node's answer arrives before this timeout.
        let mut answer = ask(3)?;
        if answer.status == Some(NO_ANSWER) {
            answer = ask(60)?;
        }
        let names = self.net.names(nodes).join(", ");
        promised!(!answer.succeeded(), "{names} released a key that should be out of reach");
        let said = answer.printed().value;
        let text = |field: &str| said[field].as_str().unwrap_or_default().to_owned();
        Ok(Refused { code: text("code"), message: text("error") })
    }
}

/// Returns the command that proposes a root with these committees.
pub(crate) fn root_line<'c>(committees: &[&'c str]) -> Vec<&'c str> {
    ["root", "create"].into_iter().chain(committees.iter().flat_map(|committee| ["--committee", committee])).collect()
}

/// Prints and records a refusal.
pub(crate) fn say_refused(report: &mut Observed, what: &str, refused: &Refused) {
    report.say(format!("{what}: {} ({})", refused.message, refused.code));
    report.note(what, serde_json::json!({ "code": refused.code, "message": refused.message }));
}

fn missing(what: &str) -> TestnetError {
    TestnetError::Unexpected(format!("{what} does not exist; an earlier step should have created it"))
}
