//! What storage systems do: they decrypt with many connections, and delete the keys of their volumes.

use std::collections::BTreeSet;
use std::thread;

use serde_json::Value;

use super::{Clients, EQUAL};
use crate::error::{TestnetError, promised};
use crate::report::Step;

/// The number of decryptions at a time.
const CONNECTIONS: usize = 16;

pub(super) const BUSY: Step<Clients> = Step {
    name: "busy",
    title: "Decryptions at the same time share requests to the custodians, and each has its own result and is on record",
    run: |scenario, report| {
        let client = scenario.site()?.settings.vault_client()?;
        let session = client.log_in()?;
        let plaintexts: Vec<String> = (0..CONNECTIONS).map(|number| format!("object {number}")).collect();
        let mut ciphertexts = plaintexts.iter().map(|text| client.encrypt(text)).collect::<Result<Vec<_>, _>>()?;
        // This character is in the capsule.
        let other = if ciphertexts[0][100..].starts_with('A') { "B" } else { "A" };
        ciphertexts[0].replace_range(100..101, other);
        let answers: Vec<Value> = thread::scope(|scope| {
            let (client, session) = (&client, &session);
            let threads: Vec<_> =
                ciphertexts.iter().map(|text| scope.spawn(move || client.decrypt_in(session, text))).collect();
            threads.into_iter().map(|thread| thread.join().ok().and_then(Result::ok).unwrap_or_default()).collect()
        });
        promised!(answers[0].is_null(), "a damaged ciphertext was decrypted");
        let records = scenario.records("shop")?;
        let unsealed: Vec<&Value> = records.iter().filter(|record| record["task"] == "unseal").collect();
        let mut rounds = BTreeSet::new();
        for (answer, plaintext) in answers.iter().zip(&plaintexts).skip(1) {
            let expected = data_encoding::BASE64.encode(plaintext.as_bytes());
            promised!(answer["data"]["plaintext"] == expected, "{plaintext} was decrypted to {answer}");
            let id = answer["request_id"].as_str().and_then(|id| id.get(..8)).unwrap_or("no id");
            let record = unsealed.iter().find(|record| record["origin"].as_str().is_some_and(|text| text.contains(id)));
            promised!(record.is_some(), "no record names the request {id}: {unsealed:?}");
            rounds.extend(record.map(|record| record["origin"].to_string()));
        }
        promised!(rounds.len() < CONNECTIONS - 1, "no two decryptions shared a request");
        report.say(format!("{} decryptions in {} requests", CONNECTIONS - 1, rounds.len()));
        Ok(())
    },
};

pub(super) const DELETED: Step<Clients> = Step {
    name: "deleted",
    title: "The inbox lists the keys that a client deleted, and one command destroys them",
    run: |scenario, report| {
        let (client, mesh) = (scenario.site()?.settings.vault_client()?, &scenario.mesh);
        for name in ["volume-1", "volume-2", "volume-3", "spared"] {
            client.write(name, name)?;
        }
        client.delete("spared")?;
        mesh.net.wait_equal(&mesh.net.all(), EQUAL)?;
        let found =
            mesh.run_as_admin(&["key", "destroy", "--deleted", "0s", "--keyring", "payments/shop", "--dry-run"])?;
        let spared = found.value["deleted"][0]["key"].as_str().unwrap_or_default();
        mesh.run_as_admin(&["key", "deactivate", spared, "--yes"])?;
        client.delete("volume-1")?;
        client.delete("volume-2")?;
        mesh.run_as_admin(&["key", "create", "payments/shop/kept"])?;
        mesh.run_as_admin(&["key", "deactivate", "payments/shop/kept", "--yes"])?;
        let listed = || -> Result<Value, TestnetError> {
            mesh.net.wait_equal(&mesh.net.all(), EQUAL)?;
            let inbox = mesh.run_as_admin(&["inbox"])?.value;
            let mut keyrings = inbox["deleted"].as_array().into_iter().flatten();
            Ok(keyrings
                .find(|found| found["keyring"] == "payments/shop")
                .map_or(Value::Null, |found| found["keys"].clone()))
        };
        promised!(listed()? == 2, "the inbox lists {} deleted keys instead of 2", listed()?);
        report.say(mesh.text_as_admin(&["inbox"])?);
        for (age, expected) in [("1d", 0), ("0s", 2), ("0s", 0)] {
            let done =
                mesh.run_as_admin(&["key", "destroy", "--deleted", age, "--keyring", "payments/shop", "--yes"])?;
            promised!(done.list("/deleted")?.len() == expected, "--deleted {age} destroyed {}", done.value);
        }
        promised!(listed()?.is_null(), "the inbox still lists destroyed keys");
        promised!(client.read("volume-3")?.1 == "volume-3", "another secret has changed");
        Ok(())
    },
};
