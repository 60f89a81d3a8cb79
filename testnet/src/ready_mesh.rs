//! A mesh that is ready for releases, for benchmarks, tests and experiments.

mod copies;

use std::path::Path;
use std::time::Duration;

use keymesh_advisor::planner::Plan;
use keymesh_wire::ids::KeyId;

use crate::binaries::Binaries;
use crate::error::TestnetError;
use crate::instance::{AwsMachine, Instance};
use crate::scenario::scenario_mesh::root_line;
use crate::setup::{DISPOSABLE, Tenant};
use crate::testnet::{TIMEOUT, Testnet, parsed};
use crate::topology::{THREE_CLOUDS, THREE_NODES, THREE_NODES_AND_ONE};

/// The machine that is enrolled.
pub const WEB: AwsMachine = AwsMachine { name: "web", id: "i-0aaaaaaaaaaaaaaa1", zone: "eu-west-1a" };

/// A running mesh with one tenant, one key in a leased and one in a quorum keyring, and one enrolled agent that may get
/// both keys.
#[derive(Debug)]
pub struct ReadyMesh {
    /// The enrolled instance; `identity` is its agent's key file.
    pub instance: Instance,
    pub tenant: Tenant,
    /// A key of a leased keyring, `payments/disks/web`.
    pub leased: KeyId,
    /// A key of a quorum keyring, `payments/vault/web`.
    pub quorum: KeyId,
    /// The mesh. Dropping it ends the nodes.
    pub net: Testnet,
}

impl ReadyMesh {
    /// Starts and sets up five nodes with a threshold of 3 of 5. `lease` is the leased keyring's lease time, from one
    /// second to a day; `dir` is as for [`Testnet::new`].
    pub fn start(binaries: Binaries, dir: Option<&Path>, lease: Duration) -> Result<Self, TestnetError> {
        Self::set_up(Testnet::new(binaries, &THREE_CLOUDS, dir)?, lease)
    }

    /// Like [`ReadyMesh::start`], for a mesh on [`THREE_CLOUDS`] whose nodes are not started yet.
    pub fn set_up(net: Testnet, lease: Duration) -> Result<Self, TestnetError> {
        Self::start_on(net, &["3 of aws-1 aws-2 gcp-1 gcp-2 azure-1"], &[], None, lease)
    }

    /// Like [`ReadyMesh::start`], on the quickstart's three nodes, with a threshold of 2 of 3 and a lease time of one
    /// minute. It is a copy of a mesh that this process has founded, so its nodes have restarted once, its
    /// statements may be minutes old, and later copies have the same keys and ids.
    pub fn small(binaries: Binaries) -> Result<Self, TestnetError> {
        copies::start(binaries, Self::found_small)
    }

    /// Like [`ReadyMesh::small`], but founds a new mesh.
    pub fn found_small(binaries: Binaries) -> Result<Self, TestnetError> {
        let net = Testnet::new(binaries, &THREE_NODES, None)?;
        Self::start_on(net, &["2 of n1 n2 n3"], &[], None, Duration::from_secs(60))
    }

    /// Like [`ReadyMesh::found_small`], with a fourth node that has the tenant but no share of its root, and with a root that
    /// needs the votes of all custodians, as small roots of 0.1.0 do.
    pub fn small_with_spare(binaries: Binaries) -> Result<Self, TestnetError> {
        let net = Testnet::new(binaries, &THREE_NODES_AND_ONE, None)?;
        Self::start_on(net, &["2 of n1 n2 n3, faults 1"], &[], None, Duration::from_secs(60))
    }

    /// Like [`ReadyMesh::start`], for the nodes and committees of a plan. `net` has these nodes, which are not started yet.
    pub fn planned(net: Testnet, plan: &Plan, lease: Duration) -> Result<Self, TestnetError> {
        let committees: Vec<String> = plan.committees.iter().map(ToString::to_string).collect();
        let committees: Vec<&str> = committees.iter().map(String::as_str).collect();
        let own: Vec<&str> = plan.nodes.iter().filter(|node| node.own).map(|node| node.name.as_str()).collect();
        Self::start_on(net, &committees, &own, plan.accepted_provider.as_deref(), lease)
    }

    /// Starts the nodes of `net`. The nodes `own` are on the tenant's own hardware, and its admin accepts the provider
    /// `accepted`.
    fn start_on(
        mut net: Testnet,
        committees: &[&str],
        own: &[&str],
        accepted: Option<&str>,
        lease: Duration,
    ) -> Result<Self, TestnetError> {
        net.begin(&["founder"])?;
        let mut zones: Vec<&str> = net.nodes.iter().map(|node| node.place.zone).collect();
        zones.dedup();
        let options = own.iter().map(|node| format!("--own={node}")).chain([DISPOSABLE.to_owned()]);
        let tenant = net.create_tenant_with("acme", &["admin"], &zones, &Vec::from_iter(options))?;
        if let Some(provider) = accepted {
            net.run_as_admin(&tenant, &["root", "accept-provider", provider])?;
        }
        let proposed = net.run_as_admin(&tenant, &root_line(committees))?;
        net.agree_on_root(&tenant, &proposed)?;
        net.set_up_releases(&tenant)?;
        let lease = format!("{}s", lease.as_secs().max(1));
        net.run_as_admin(&tenant, &["keyring", "create", "payments/disks", "--class", "leased", "--lease", &lease])?;
        let leased = net.run_as_admin(&tenant, &["key", "create", "payments/disks/web"])?;
        net.run_as_admin(&tenant, &["keyring", "create", "payments/vault", "--class", "quorum"])?;
        let quorum = net.run_as_admin(&tenant, &["key", "create", "payments/vault/web"])?;
        let (leased, quorum) = (parsed(&leased.text("/key")?)?, parsed(&quorum.text("/key")?)?);
        let all = net.all();
        let instance = Instance::launch(&net, WEB.launch(&tenant.id, &all))?;
        instance.enrol()?;
        net.wait_equal(&all, TIMEOUT)?;
        Ok(Self { instance, tenant, leased, quorum, net })
    }

    /// Makes the tenant and its admin the command line's defaults, as users do.
    pub fn set_defaults(&self) -> Result<(), TestnetError> {
        let key = self.net.key_of(self.tenant.admins[0]);
        let line = ["context", "set", "--key", &key.to_string_lossy(), "--default-tenant", self.tenant.name];
        self.net.cli().json(line).map(drop)
    }
}
