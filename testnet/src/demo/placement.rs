//! Placement: a tenant's data is stored only on the nodes that its own document selects.

use keymesh_client::keyfile::{self, KeyKind};
use keymesh_wire::api::Blob;
use keymesh_wire::ids::{DocumentId, TenantId};
use serde_json::json;

use super::{AWS, DemoState, GCP};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::search::{self, Needle};
use crate::setup::Tenant;
use crate::testnet::{TIMEOUT, parsed};

pub(super) const SECOND_TENANT: Step<DemoState> = Step {
    name: "second-tenant",
    title: "A second tenant is placed in two zones only; no disk in another zone contains its data",
    run: |demo, report| {
        let birch = demo.net.create_tenant("birchwood", &["birch-admin"], &[AWS, GCP])?;
        let custodians = ["aws-1", "aws-2", "gcp-1", "gcp-2"];
        let (root, _) = demo.net.create_root(&birch, &custodians, 3)?;
        demo.net.run_as_admin(&birch, &["namespace", "create", "timberline"])?;
        demo.net.run_as_admin(&birch, &["keyring", "create", "timberline/sawdust", "--class", "leased"])?;
        demo.net.run_as_admin(&birch, &["key", "create", "timberline/sawdust/larch-key"])?;
        demo.net.run_as_admin(&birch, &["keyring", "create", "timberline/resin", "--class", "quorum"])?;
        demo.net.run_as_admin(&birch, &["key", "create", "timberline/resin/pine-key"])?;
        let homes: Vec<usize> = custodians.iter().map(|name| demo.net.at(name)).collect();
        demo.net.wait_equal(&homes, TIMEOUT)?;

        let needles = needles(demo, &birch, &root)?;
        let mut per_node = Vec::new();
        for index in demo.net.all() {
            let node = &demo.net.nodes[index];
            let (sightings, bytes) = search::files(&node.dir, &needles)?;
            let kinds = |prefix: &str| {
                let mut found: Vec<_> = sightings
                    .iter()
                    .filter(|report| report.needle.starts_with(prefix))
                    .map(|report| &report.needle)
                    .collect();
                found.sort();
                found.dedup();
                found.len()
            };
            let (ids, names, ciphertexts) = (kinds("id"), kinds("name"), kinds("ciphertext"));
            let home = homes.contains(&index);
            report.say(format!(
                "{:<8} {:>5} KiB searched: {ids} of its ids, {names} of its names, {ciphertexts} of its ciphertexts",
                node.place.name,
                bytes >> 10
            ));
            per_node.push(json!({ "node": node.place.name, "placed": home, "bytes": bytes, "ids": ids, "names": names, "ciphertexts": ciphertexts }));
            if home {
                promised!(
                    ids > 0 && names > 0,
                    "the search found nothing on {}, which stores the tenant",
                    node.place.name
                );
            } else if let Some(report) = sightings.first() {
                return Err(TestnetError::Unexpected(format!("{} is in {}", report.needle, report.file.display())));
            }
        }
        report.note("tenant", birch.id.clone());
        report.note("needles", needles.len());
        report.note("nodes", per_node);
        demo.tenants.insert("birchwood", birch);
        Ok(())
    },
};

/// Returns the bytes that identify the tenant's data: its ids, names and ciphertexts.
fn needles(demo: &DemoState, birch: &Tenant, root: &str) -> Result<Vec<Needle>, TestnetError> {
    let tenant = birch.id.as_str();
    let id: TenantId = parsed(tenant)?;
    let admin = keyfile::load(&demo.net.key_of("birch-admin"), KeyKind::Person)
        .map_err(|error| TestnetError::Unexpected(format!("cannot read the admin's key file: {error}")))?;
    let mut session = demo.net.nodes[0].client()?.open_session(&admin, id)?;
    let mut needles = Vec::new();
    for statement in demo.net.statements(birch)? {
        let text = statement.id().to_string();
        needles.push(Needle::new(format!("id {text}"), statement.id().as_bytes().to_vec()));
    }
    let digits = |id: &str| id.rsplit('_').next().unwrap_or(id).to_owned();
    needles.push(Needle::new("id of the tenant, hex", digits(tenant)));
    needles.push(Needle::new("id of the root, hex", digits(root)));
    for name in ["birchwood", "timberline", "sawdust", "larch-key", "resin", "pine-key"] {
        needles.push(Needle::new(format!("name {name}"), name));
    }
    let listed = demo.net.cli_as("birch-admin").with(["--tenant", tenant]).json(["key", "list"])?;
    for key in listed.list("/keys")? {
        let Some(hash) = key["versions"][0]["ciphertext"].as_str() else { continue };
        let path = format!("/v1/documents/{}/blobs/{hash}", DocumentId::from(id));
        let blob: Blob = session.get_json(&path)?;
        let from = blob.bytes.len() / 2;
        let part = blob.bytes.get(from..(from + 24).min(blob.bytes.len())).unwrap_or_default();
        needles.push(Needle::new(format!("ciphertext {hash}"), part.to_vec()));
        needles.push(Needle::new(format!("ciphertext name {hash}"), digits(hash)));
    }
    Ok(needles)
}
