//! A job or a pod logs in at the gateway with tokens, from the trust in its issuer to the distrust.

use std::sync::Arc;

use keymesh_clouds::{KeyType, Signer, oidc};
use keymesh_wire::volumes::{AUDIENCE, MOUNT};
use serde_json::{Value, json};

use super::{Step, production, time};
use crate::lives::fault::{Check, Fault};
use crate::lives::gateway::CLIENTS;
use crate::lives::life::Life;
use crate::lives::model::Data;
use crate::metadata::wall_now;
use crate::protocols::{RequestError, VaultClient};

pub const STEPS: &[Step] = &[
    Step { name: "job-logs-in", weight: |model| model.weight(model.has_clients && model.has_room(), 2), run: log_in },
    Step {
        name: "pod-stores-key",
        weight: |model| model.weight(model.has_clients && model.has_room(), 2),
        run: store_key,
    },
];

const ISS: &str = "https://ci.example";
const KEYRING: &str = CLIENTS[0][0];

fn log_in(life: &mut Life) -> Result<(), Fault> {
    let (name, machine) = (life.dice.name("job"), life.running_gateway().machine.clone());
    let [old, new] = ["old", "new"].map(|kid| Signer::root(kid, KeyType::P256));
    trust(life, &name, &old)?;
    let rule = format!("--issuer {name} --audience keys --claim sub={name}");
    life.must_agree(&format!("client add {KEYRING} {name} --protocol vault --gateway join:{machine} {rule}"))?;
    life.soon(|| Ok(job(life, &name, &old)?.write(&name, &name)?))?;
    life.model.data.insert(name.clone(), Data::Secret);
    for (trusted, replaced) in [(&new, &old), (&old, &new)] {
        trust(life, &name, trusted)?;
        life.soon(|| Ok(job(life, &name, trusted)?.read(&name)?))?;
        expect_refusal(life, &name, replaced)?;
    }
    life.must(&life.founder(), &format!("issuer distrust {name}"))?;
    [&old, &new].into_iter().try_for_each(|key| expect_refusal(life, &name, key))?;
    life.must("ann", &format!("client revoke {KEYRING} {name}")).map(drop)
}

/// A namespace of Kubernetes stores a volume's key as `keymesh-csi` does, and cannot replace or delete it. The namespace stays admitted.
fn store_key(life: &mut Life) -> Result<(), Fault> {
    let (name, machine) = (life.dice.name("cluster"), life.running_gateway().machine.clone());
    let key = Signer::root("accounts", KeyType::P256);
    production::ensure_holders(life)?;
    trust(life, &name, &key)?;
    life.must_agree(&format!(
        "client add pay/{name} volumes --gateway join:{machine} --issuer {name} --kubernetes-namespace shop"
    ))?;
    let expect = |method: &str, query: &str, data: Option<Value>, status: u16| {
        life.soon(|| ask_as_pod(life, (&name, &key), (method, query), data.clone(), status))
    };
    expect("POST", "", Some(json!({ "key": name })), 200)?;
    expect("POST", "", Some(json!({ "key": "other" })), 403)?;
    expect("DELETE", "", None, 403)?;
    expect("GET", "?confirm=true", None, 200)?;
    let csi = json!({ "driver": "disks", "volumeHandle": "a", "fsType": "keymesh-ext4" });
    life.write(
        "cluster.json",
        &json!({ "items": [{ "kind": "PersistentVolume", "spec": { "csi": csi } }] }).to_string(),
    )?;
    life.soon(|| {
        let compared = life.look(&format!("key compare cluster.json --issuer {name}"))?;
        Check::Effect.require(compared.text("/keys/0/secret")? == "disks/a", "the volume's key is not shown as needed")
    })?;
    life.model.data.insert(name, Data::VolumeKey(Arc::new(key)));
    Ok(())
}

/// Sends a request about the volume of a cluster, whose tokens this key signs. Returns the answer's data if it has this status.
pub(crate) fn ask_as_pod(
    life: &Life,
    (cluster, key): (&str, &Signer),
    (method, query): (&str, &str),
    data: Option<Value>,
    status: u16,
) -> Result<Value, Fault> {
    let claims = oidc::claims(ISS, "system:serviceaccount:shop:web", AUDIENCE, now(life));
    let pod = life.vault()?.with_token(&format!("pay/{cluster}"), &oidc::token(key, &claims));
    let (path, body) = (format!("/v1/{MOUNT}/data/disks/a{query}"), data.map(|data| json!({ "data": data })));
    let answer = pod.send((method, &path), Some(&pod.log_in()?), body.as_ref())?;
    let text = String::from_utf8_lossy(&answer.body);
    Check::Effect.require(answer.status == status, format!("{method} {path}: {text}"))?;
    Ok(serde_json::from_str::<Value>(&text).unwrap_or_default()["data"]["data"].take())
}

fn now(life: &Life) -> u64 {
    wall_now().0 / 1000 + time::days(life.model.day).as_secs()
}

fn trust(life: &mut Life, name: &str, key: &Signer) -> Result<(), Fault> {
    life.write("issuer.json", &oidc::key_set(&[key]))?;
    life.must_agree(&format!("issuer trust {name} --iss {ISS} --keys issuer.json")).map(drop)
}

fn job(life: &Life, name: &str, key: &Signer) -> Result<VaultClient, Fault> {
    Ok(life
        .vault()?
        .with_token(&format!("{KEYRING}/{name}"), &oidc::token(key, &oidc::claims(ISS, name, "keys", now(life)))))
}

fn expect_refusal(life: &Life, name: &str, key: &Signer) -> Result<(), Fault> {
    life.soon(|| {
        let is_refused = matches!(job(life, name, key)?.log_in(), Err(RequestError::Refused(_)));
        Check::Effect.require(is_refused, "a token of a key that is no longer trusted is not refused")
    })
}
