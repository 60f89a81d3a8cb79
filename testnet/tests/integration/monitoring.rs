//! The alerts and dashboards in `monitoring/` work with the metrics of real nodes, gateways and proxies.
//!
//! Prometheus' `promtool` evaluates them on series that are made from these metrics. Each selector and each query of a
//! dashboard has to return something, so a metric or label that does not exist fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::clients::ClientSite;
use keymesh_testnet::process::Process;
use keymesh_testnet::protocols::get_plain;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::topology::local_addresses;
use keymesh_testnet::{packages, wait};
use serde_json::{Value, json};

use crate::manual;

const RULES: &str = "keymesh.rules.yml";
const RULE_TESTS: &str = "keymesh.rules.test.yml";
const DASHBOARDS: [&str; 2] = ["nodes.dashboard.json", "gateways.dashboard.json"];
/// The index of the node that loses its data.
const N3: usize = 2;

/// The values of metrics, by name and labels.
type Series = BTreeMap<String, String>;

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../monitoring").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("cannot read {name}: {error}"))
}

fn promtool(arguments: &[&str], file: &Path) {
    let program = packages::unpacked("promtool", "prometheus").expect("promtool is here or can be unpacked");
    let output = Command::new(program).args(arguments).arg(file).output().expect("promtool runs");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}: {}", file.display(), String::from_utf8_lossy(&said));
}

fn series(metrics: &str) -> Series {
    let lines = metrics.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    let parsed = lines.map(|line| line.rsplit_once(' ').unwrap_or_else(|| panic!("no value: {line}")));
    parsed.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn metrics_of_node(net: &Testnet, node: usize) -> Series {
    series(&net.nodes[node].client().and_then(|mut client| client.get_text("/metrics")).expect("metrics"))
}

/// Returns the metrics of a `keymesh-csi` that has neither a driver nor a gateway.
fn metrics_of_proxy(net: &Testnet) -> Series {
    let ([address, gateway], dir) = (local_addresses().expect("ports"), net.dir.display());
    let settings = format!(
        "version = 1\ndriver = 'a'\ndriver-socket = '{dir}/csi.sock'\nwork = '{dir}/work'\ngateways = ['https://{gateway}']\n\
         authority = 'absent'\nkeyring = 'a/{{namespace}}'\nmonitoring = '{address}'"
    );
    fs::write(net.dir.join("csi.toml"), settings).expect("written");
    let mut command = Command::new(net.binaries.of_package("keymesh-csi").expect("the program"));
    command.arg("--config").arg(net.dir.join("csi.toml"));
    let mut proxy = Process::spawn("proxy", command, &net.dir.join("logs/proxy.log")).expect("started");
    let answered = wait::until("metrics", TIMEOUT, || {
        proxy.expect_running().map(|()| get_plain(address, "/metrics").map_err(|error| error.to_string()))
    });
    series(&answered.expect("metrics").1)
}

/// Returns metrics as Prometheus stores them, in the form of promtool's tests.
fn scraped<'s>(series: &'s Series, job: &'s str) -> impl Iterator<Item = Value> + 's {
    let up = [("up", "1")].into_iter();
    up.chain(series.iter().map(|(name, value)| (name.as_str(), value.as_str()))).map(move |(name, value)| {
        let (name, labels) = name.split_once('{').unwrap_or((name, "}"));
        let comma = if labels == "}" { "" } else { "," };
        json!({
            "series": format!("{name}{{job=\"{job}\",instance=\"one\"{comma}{labels}"),
            "values": format!("{value}x30"),
        })
    })
}

/// Returns the metrics with their labels that a text names.
fn selectors(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("keymesh_").map(move |(start, _)| {
        let rest = &text[start..];
        let name = rest.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(rest.len());
        match rest[name..].starts_with('{').then(|| rest.find('}')).flatten() {
            Some(end) => &rest[..=end],
            None => &rest[..name],
        }
    })
}

/// Returns the queries of a dashboard as Grafana sends them.
fn queries(dashboard: &str) -> Vec<String> {
    let board: Value = serde_json::from_str(&read(dashboard)).expect("a dashboard is JSON");
    let panels = board["panels"].as_array().expect("panels");
    let ids: BTreeSet<u64> = panels.iter().filter_map(|panel| panel["id"].as_u64()).collect();
    assert_eq!(ids.len(), panels.len(), "{dashboard}: each panel needs its own id");
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().expect("queries"));
    let query = |target: &Value| {
        let query = target["expr"].as_str().expect("a query");
        query.replace("$instance", ".*").replace("$__rate_interval", "5m")
    };
    targets.map(query).collect()
}

#[test]
fn every_alert_has_a_test_that_passes() {
    promtool(&["check", "config"], &path("prometheus.yml"));
    promtool(&["test", "rules"], &path(RULE_TESTS));
    let (rules, tests) = (read(RULES), read(RULE_TESTS));
    let alerts: Vec<&str> = rules.split("- alert: ").skip(1).filter_map(|rule| rule.lines().next()).collect();
    assert!(alerts.len() > 20, "{alerts:?}");
    for alert in alerts {
        let mut tested = tests.split("alertname: ").skip(1);
        assert!(tested.any(|test| test.starts_with(&format!("{alert}\n"))), "no test lets {alert} fire");
    }
}

#[test]
fn alerts_and_dashboards_fit_the_metrics_of_nodes_and_gateways() {
    let mesh = ReadyMesh::start(Binaries::build().expect("the programs"), None, Duration::from_secs(60));
    let mesh = mesh.expect("a mesh");
    let site = ClientSite::start(&mesh.net, &mesh.tenant).expect("gateways with clients");
    let node = metrics_of_node(&mesh.net, 0);
    let (status, text) = get_plain(site.gateways[0].addresses.monitoring, "/metrics").expect("metrics");
    assert_eq!(status, 200, "{text}");
    let gateway = series(&text);

    let mut queries: BTreeSet<String> = DASHBOARDS.into_iter().flat_map(queries).collect();
    let texts: Vec<String> = queries.iter().cloned().chain([read(RULES), manual::read("gateways.md")]).collect();
    queries.extend(texts.iter().flat_map(|text| selectors(text)).map(str::to_owned));
    assert!(queries.len() > 80, "{queries:?}");
    let returns_something = |query: &String| {
        let samples = json!([{"labels": "{}", "value": 1}]);
        json!({"expr": format!("clamp_max(count({query}), 1)"), "eval_time": "20m", "exp_samples": samples})
    };
    let jobs = [(&node, "keymesh"), (&gateway, "keymesh-gateway"), (&metrics_of_proxy(&mesh.net), "keymesh-csi")];
    let series: Vec<Value> = jobs.into_iter().flat_map(|(series, job)| scraped(series, job)).collect();
    let expected: Vec<Value> = queries.iter().map(returns_something).collect();
    let test = json!({"tests": [{"interval": "1m", "input_series": series, "promql_expr_test": expected}]});
    // JSON is valid YAML.
    let file = mesh.net.dir.join("metrics.test.yml");
    fs::write(&file, test.to_string()).expect("written");
    promtool(&["test", "rules"], &file);

    // A node without its data does not know the mesh. If it had fewer metrics, alerts about it would end.
    mesh.net.stop(&[N3], TIMEOUT);
    fs::rename(mesh.net.nodes[N3].data(), mesh.net.dir.join("lost")).expect("moved away");
    mesh.net.start(&[N3]).expect("started");
    let mut unadmitted = Series::new();
    let wait = mesh.net.wait("the size of the disk", TIMEOUT, || {
        unadmitted = metrics_of_node(&mesh.net, N3);
        let free = unadmitted.get("keymesh_disk_free_bytes");
        Ok(if free.is_some_and(|free| free != "0") { Ok(()) } else { Err(format!("{free:?}")) })
    });
    wait.expect("the node measures it soon after its start");
    assert!(unadmitted.keys().eq(node.keys()), "{unadmitted:?}");
    assert_eq!((unadmitted["keymesh_serving"].as_str(), unadmitted["keymesh_healthy"].as_str()), ("0", "0"));
}
