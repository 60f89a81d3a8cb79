//! Steps in which requests fail. Clients hear the truth: a refused write changes nothing, and no data looks deleted.

use std::thread;
use std::time::Duration;

use super::{CLUSTER_CLIENT, Clients, EQUAL};
use crate::clock;
use crate::error::{TestnetError, promised};
use crate::gateways::GatewayMachine;
use crate::protocols::{RequestError, get_plain};
use crate::report::Step;
use crate::testnet::Testnet;

/// The number of times that a client repeats a failed write.
const RETRIES: usize = 3;

/// Returns an error unless a request failed for a temporary reason.
fn expect_failure<T>(what: &str, result: Result<T, RequestError>) -> Result<(), TestnetError> {
    promised!(matches!(result, Err(RequestError::Failed(_))), "{what} did not fail temporarily: {:?}", result.err());
    Ok(())
}

/// Repeats a request until it succeeds.
fn eventually<T>(net: &Testnet, what: &str, request: impl Fn() -> Result<T, RequestError>) -> Result<T, TestnetError> {
    let mut result = None;
    net.wait(what, EQUAL, || Ok(request().map(|value| result = Some(value)).map_err(|error| error.to_string())))?;
    result.ok_or_else(|| TestnetError::Unexpected(format!("{what} has no result")))
}

/// Returns the number of writes that ended like this at a gateway.
fn writes(gateway: &GatewayMachine, protocol: &str, outcome: &str) -> Result<usize, TestnetError> {
    let (_, metrics) = get_plain(gateway.addresses.monitoring, "/metrics")?;
    let name = format!("keymesh_gateway_writes_total{{outcome=\"{outcome}\",protocol=\"{protocol}\"}} ");
    let count = metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok());
    count.ok_or_else(|| TestnetError::Unexpected(format!("the gateway has no metric {name}")))
}

pub(crate) const OWN_KEYS: Step<Clients> = Step {
    name: "own-keys",
    title: "Admins cannot replace or rename what clients have stored",
    run: |scenario, report| {
        let (mesh, settings) = (&scenario.mesh, &scenario.site()?.settings);
        let (kmip, vault) = (settings.kmip_client()?, settings.vault_client()?);
        let disk = kmip.create_named("own-disk")?;
        let value = kmip.get(&disk)?;
        vault.write("own", "first")?;
        let listed = mesh.run_as_admin(&["key", "list"])?;
        let paths: Vec<&str> = listed.list("/keys")?.iter().filter_map(|key| key["path"].as_str()).collect();
        let path = |start: &str| {
            let found = paths.iter().copied().find(|path| path.starts_with(start));
            found.ok_or_else(|| TestnetError::Unexpected(format!("no key starts with {start}: {paths:?}")))
        };
        let stored = [path("payments/storage/own-disk")?, path("payments/shop/kv-secret-own")?];
        let access_key = path("payments/aws/access-key")?;
        for key in stored.into_iter().chain([access_key]) {
            mesh.refused_command(&["key", "rotate", key])?;
        }
        for key in stored.into_iter().chain(["payments/shop/.index", "payments/aws/orders"]) {
            mesh.refused_command(&["rename", key, "other"])?;
        }
        // By then, all keys are older than a second.
        thread::sleep(Duration::from_secs(1));
        let admin = mesh.net.cli_as("admin").with(["--tenant", &mesh.tenant()?.id]);
        for key in stored.into_iter().chain([access_key]) {
            let (keyring, _) = key.rsplit_once('/').unwrap_or_default();
            let rotated = admin.run(["key", "rotate", "--older-than", "1s", "--keyring", keyring])?.printed();
            let is_left = rotated.list("/of_clients")?.iter().any(|entry| entry["path"] == key);
            promised!(is_left, "the rotation by age does not leave {key} to its client");
        }
        promised!(kmip.get(&disk)? == value, "the KMIP key has another value");
        promised!(vault.read("own")? == (1, "first".to_owned()), "the secret has another value");
        report.say("rotations and renamings were refused, and the values are the same");
        Ok(())
    },
};

pub(crate) const UNKNOWN: Step<Clients> = Step {
    name: "unknown-outcome",
    title: "Only three custodians store a write; the client is told so, and its retry finds the first object",
    run: |scenario, report| {
        let (net, site) = (&scenario.mesh.net, scenario.site()?);
        let (kmip, vault) = (site.settings.kmip_client()?, site.settings.vault_client()?);
        vault.write("unknown", "first")?;
        let (near, far) =
            (["aws-1", "aws-2", "gcp-1"].map(|name| net.at(name)), ["gcp-2", "azure-1"].map(|name| net.at(name)));
        net.cut(&[&near, &far])?;
        // The gateway reaches all nodes, but each side lacks a statement on which the other one's writes build.
        for (side, name) in [(&near[..], "near"), (&far[..], "far")] {
            net.cli_at("admin", side).json(["namespace", "create", name, "--tenant", &scenario.mesh.tenant()?.id])?;
        }
        expect_failure("Create", kmip.create_named("unknown-disk"))?;
        for _ in 0..2 {
            expect_failure("a write", vault.write("unknown", "second"))?;
        }
        let unknown = [writes(&site.gateways[0], "kmip", "unknown")?, writes(&site.gateways[0], "vault", "unknown")?];
        promised!(unknown == [1, 1], "{unknown:?} outcomes are unknown; a retry must not add another one");
        net.cut(&[&net.all()])?;
        net.wait_connected(&net.all(), EQUAL)?;
        net.wait_equal(&net.all(), EQUAL)?;
        let first = kmip.locate("unknown-disk")?;
        promised!(first == [kmip.create_named("unknown-disk")?], "the retry did not return the first object");
        promised!(kmip.create_named("unknown-disk").is_err(), "a later Create shares the key");
        let version = vault.write("unknown", "third")?;
        promised!(version == 3, "after one write with an unknown outcome, the secret has version {version}");
        report.say("the repeated Create returned the first key, and the retries added no versions");
        Ok(())
    },
};

pub(crate) const MISSING: Step<Clients> = Step {
    name: "missing-custodians",
    title: "Two custodians are missing: reads continue, and writes fail without changing anything",
    run: |scenario, report| {
        let (net, site) = (&scenario.mesh.net, scenario.site()?);
        let (kmip, vault, gateway) = (site.settings.kmip_client()?, site.settings.vault_client()?, &site.gateways[0]);
        vault.write("missing", "first")?;
        net.wait_equal(&net.all(), EQUAL)?;
        let (missing, before) = (["gcp-1", "gcp-2"].map(|name| net.at(name)), writes(gateway, "vault", "unavailable")?);
        net.kill(&missing);
        for _ in 0..RETRIES {
            expect_failure("a write", vault.write("missing", "refused"))?;
            expect_failure("Create", kmip.create_named("missing-disk"))?;
        }
        let first = (1, "first".to_owned());
        promised!(vault.read("missing")? == first, "a refused write is visible");
        gateway.wait_health(net, 200)?;
        promised!(writes(gateway, "vault", "unavailable")? == before + RETRIES, "the failed writes are not counted");
        net.start(&missing)?;
        net.wait_connected(&net.all(), EQUAL)?;
        net.wait_equal(&net.all(), EQUAL)?;
        promised!(vault.read("missing")? == first, "a refused write took effect later");
        promised!(kmip.locate("missing-disk")?.is_empty(), "a refused Create took effect later");
        kmip.create_named("missing-disk")?;
        report.say(format!("{} writes failed, and none of them took effect", 2 * RETRIES));
        Ok(())
    },
};

pub(crate) const RESTORED: Step<Clients> = Step {
    name: "restored-gateway",
    title: "A gateway is revoked and restored, and the writes that were refused in between never count",
    run: |scenario, report| {
        let (mesh, net, site) = (&scenario.mesh, &scenario.mesh.net, scenario.site()?);
        let (kmip, vault) = (site.settings.kmip_client()?, site.settings.vault_client()?);
        let disk = kmip.create_named("restored-disk")?;
        let value = kmip.get(&disk)?;
        vault.write("restored", "first")?;
        net.wait_equal(&net.all(), EQUAL)?;
        let machine = site.gateways[0].instance.subject.as_str();
        mesh.run_as_admin(&["instance", "revoke", machine, "--reason", "test", "--yes"])?;
        promised!(matches!(kmip.get(&disk), Err(RequestError::Refused(_))), "the revoked gateway is not refused");
        mesh.run_as_admin(&["revocation", "lift", machine])?;
        eventually(net, "a read after the lift", || vault.read("restored"))?;
        net.wait_equal(&net.all(), EQUAL)?;
        // The gateway's roles ended with the revocation.
        for refused in [vault.write("restored", "refused").map(drop), kmip.activate(&disk)] {
            promised!(matches!(refused, Err(RequestError::Refused(_))), "a write without a role: {refused:?}");
        }
        for name in ["shop", "storage", "backups"] {
            mesh.run_as_admin(&["client", "add", &format!("payments/{name}"), name])?;
        }
        net.wait_equal(&net.all(), EQUAL)?;
        eventually(net, "a write with the new role", || vault.write("restored-too", "first"))?;
        promised!(vault.read("restored")? == (1, "first".to_owned()), "the secret has changed");
        promised!(kmip.get(&disk)? == value, "the KMIP key has changed");
        kmip.activate(&disk)?;
        site.gateways[0].wait_health(net, 200)?;
        report.say("the secret and the key are as before, and writes work again");
        Ok(())
    },
};

pub(crate) const WRONG_CLOCK: Step<Clients> = Step {
    name: "wrong-clock",
    title: "A gateway whose clock is wrong reports that it is not healthy",
    run: |scenario, report| {
        let variables = clock::ahead(Duration::from_secs(600))?;
        let clock: Vec<(&str, &str)> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let (net, Some(site)) = (&scenario.mesh.net, &mut scenario.site) else { return scenario.site().map(drop) };
        let gateway = &mut site.gateways[1];
        gateway.spawn(net, CLUSTER_CLIENT, &clock)?;
        let mut reason = String::new();
        net.wait("a complaint about the clocks", EQUAL, || {
            let (status, text) = get_plain(gateway.addresses.monitoring, "/healthz").unwrap_or_default();
            promised!(status != 200, "the gateway says that it is healthy");
            reason = text;
            Ok(if reason.contains("clock") { Ok(()) } else { Err(reason.clone()) })
        })?;
        report.say(reason.split(';').next().unwrap_or_default().trim());
        gateway.start(net, CLUSTER_CLIENT)
    },
};
