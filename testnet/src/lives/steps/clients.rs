//! Clients use a gateway.

use serde_json::Value;

use super::{Step, machines};
use crate::lives::fault::{Check, Fault};
use crate::lives::gateway::CLIENTS;
use crate::lives::life::{Life, text};
use crate::lives::model::Data;
use crate::protocols::RequestError;

pub const STEPS: &[Step] = &[
    Step {
        name: "add-gateway",
        weight: |model| model.weight(!model.has_clients && model.has_room(), 8),
        run: |life| {
            let machine = life.dice.name("gateway");
            machines::enrol(life, &machine)?;
            CLIENTS.into_iter().try_for_each(|client| register(life, &machine, client))?;
            (life.model.has_clients, life.model.has_tang) = (true, true);
            life.start_gateway(&machine)?;
            encrypt(life)?;
            bind_disk(life)
        },
    },
    Step {
        name: "client-encrypts",
        weight: |model| model.weight(model.has_clients && model.has_room(), 4),
        run: encrypt,
    },
    Step {
        name: "client-binds-disk",
        weight: |model| model.weight(model.has_tang && model.has_room(), 1),
        run: bind_disk,
    },
    Step {
        name: "client-writes-secret",
        weight: |model| model.weight(model.has_clients && model.has_room(), 2),
        run: |life| {
            let name = life.dice.name("secret");
            life.say(format!("a client of Vault's API writes {name}"));
            life.soon(|| Ok(life.vault()?.write(&name, &name)?))?;
            life.model.data.insert(name.clone(), Data::Secret);
            // The next check reads it.
            life.soon(|| {
                let report = life.look("report access")?;
                let mut entries = report.list("/access")?.iter().filter(|entry| entry["clients"].is_array());
                let is_listed = entries.any(|entry| text(&entry["key_path"]).contains(&name));
                Check::Effect.require(is_listed, format!("`report access` names no client for {name}"))
            })
        },
    },
    Step {
        name: "client-rewrites-secret",
        weight: |model| model.weight(model.has_clients, 1),
        run: |life| {
            let name = life.dice.name("rewritten");
            life.say(format!("a client of Vault's API writes {name} twelve times, and reads its first version"));
            (1..=12)
                .try_for_each(|number| life.soon(|| Ok(life.vault()?.write(&name, &number.to_string())?)).map(drop))?;
            life.soon(|| {
                Check::Effect.require(life.vault()?.read_first(&name)? == "1", "the first version is another one")
            })
        },
    },
    Step {
        name: "revoke-unknown-tang-machine",
        weight: |model| model.weight(model.has_tang, 1),
        run: |life| {
            let [keyring, client, _] =
                CLIENTS.into_iter().find(|[.., protocol]| *protocol == "tang").expect("a client");
            let line = format!("client revoke {keyring} {client} --machine {}", life.dice.name("mistyped"));
            Check::Effect.require(!life.may("ann", &line)?.succeeded(), "it revokes a machine that has bound no disk")
        },
    },
    Step {
        name: "destroy-deleted",
        weight: |model| model.weight(model.has_clients, 2),
        // The next check reads the secrets that were not deleted.
        run: |life| {
            let name = life.dice.name("deleted");
            life.say(format!("a client of Vault's API writes and deletes {name}"));
            life.soon(|| Ok(life.vault()?.write(&name, &name)?))?;
            life.soon(|| Ok(life.vault()?.delete(&name)?))?;
            let is_listed = |life: &Life| {
                Ok::<_, Fault>(
                    life.look("key destroy --deleted 0s --dry-run")?.value["deleted"].to_string().contains(&name),
                )
            };
            life.soon(|| Check::Effect.require(is_listed(life)?, format!("{name} is not listed as deleted")))?;
            life.must_agree("key destroy --deleted 0s")?;
            life.soon(|| Check::Effect.require(!is_listed(life)?, format!("{name} is not destroyed")))
        },
    },
    Step {
        name: "cancel-destruction-of-secret",
        weight: |model| model.weight(model.has_clients && model.has_room(), 2),
        run: cancel_destruction,
    },
    Step {
        name: "bring-back-secret",
        weight: |model| model.weight(model.has_clients && model.has_room() && !model.has_lost_node(), 2),
        run: bring_back,
    },
    Step {
        name: "client-rotates",
        weight: |model| model.weight(model.has_clients, 3 + model.unfinished()),
        run: |life| {
            life.say("a client of Vault's API rotates its transit key");
            // Ciphertexts begin with `vault:v1:`.
            let version = || Ok::<_, Fault>(life.vault()?.encrypt("test")?.split(':').nth(1).map(str::to_owned));
            let before = life.soon(version)?;
            life.soon(|| Ok(life.vault()?.rotate()?))?;
            life.soon(|| Check::Effect.require(version()? != before, "the client still encrypts with the old version"))
        },
    },
    Step {
        name: "second-gateway-encrypts",
        weight: |model| model.weight(model.has_clients && model.has_room(), 2),
        run: encrypt_at_second_gateway,
    },
    Step { name: "restart-gateway", weight: |model| model.weight(model.has_clients, 2), run: Life::restart_gateway },
];

/// Registers a client. Its proposal contains a new secret, so the second admin cannot run the same command.
fn register(life: &mut Life, machine: &str, [keyring, name, protocol]: [&str; 3]) -> Result<(), Fault> {
    let options = format!("--protocol {protocol} --gateway join:{machine} --out {machine}-{name}.out");
    life.must_endorse(&format!("client add {keyring} {name} {options}"))
}

fn encrypt(life: &mut Life) -> Result<(), Fault> {
    let name = life.dice.name("ciphertext");
    life.say(format!("a client of Vault's API encrypts {name}"));
    let ciphertext = life.soon(|| Ok(life.vault()?.encrypt(&name)?))?;
    life.model.data.insert(name, Data::Ciphertext(ciphertext));
    Ok(())
}

/// Lets the client write a secret, and returns the id and the path of its key.
fn write_secret(life: &mut Life, name: &str, password: &str) -> Result<(String, String), Fault> {
    life.say(format!("a client of Vault's API writes {name}"));
    life.soon(|| Ok(life.vault()?.write(name, password)?))?;
    life.soon(|| {
        let listed = life.look(&format!("key list --keyring {}", CLIENTS[0][0]))?;
        let is_meant = |key: &&Value| key["state"] == "active" && text(&key["path"]).contains(&format!("-{name}."));
        let key = listed.list("/keys")?.iter().find(is_meant).ok_or_else(|| Check::Effect.fault("it has no key"))?;
        Ok((text(&key["key"]).to_owned(), text(&key["path"]).to_owned()))
    })
}

fn expect_secret(life: &Life, name: &str, password: &str) -> Result<(), Fault> {
    life.soon(|| Check::Effect.require(life.vault()?.read(name)?.1 == password, format!("{name} has another value")))
}

/// The client misses a secret that admins destroyed by mistake, and tries to create it again.
fn cancel_destruction(life: &mut Life) -> Result<(), Fault> {
    let name = life.dice.name("doomed");
    let (key, path) = write_secret(life, &name, &name)?;
    life.must_agree(&format!("key destroy {key}"))?;
    life.soon(|| Check::Effect.require(life.vault()?.read(&name).is_err(), format!("the client still reads {name}")))?;
    life.soon(|| {
        let is_refused = matches!(life.vault()?.write(&name, "second"), Err(RequestError::Refused(_)));
        Check::Refusal.require(is_refused, format!("the name {name} is not reserved"))
    })?;
    let created = life.keymesh("ann").run(["key", "create", &path])?;
    Check::Refusal.require(!created.succeeded(), format!("`key create` takes the name {path}"))?;
    life.must_agree(&format!("key destroy {key} --cancel"))?;
    life.model.data.insert(name.clone(), Data::Secret);
    expect_secret(life, &name, &name)
}

/// Admins bring back a secret that the client has deleted, and then again after the client has reused its name.
fn bring_back(life: &mut Life) -> Result<(), Fault> {
    let name = life.dice.name("returning");
    let (key, _) = write_secret(life, &name, "first")?;
    let delete = |life: &mut Life| {
        life.say(format!("a client of Vault's API deletes {name}"));
        life.soon(|| Ok(life.vault()?.delete(&name)?))?;
        life.soon(|| {
            let state = life.look(&format!("key show {key}"))?.text("/state")?;
            Check::Effect.require(state == "deactivated", format!("the key of {name} is {state}"))
        })
    };
    delete(life)?;
    life.must_agree(&format!("key resume {key}"))?;
    expect_secret(life, &name, "first")?;

    delete(life)?;
    write_secret(life, &name, &name)?;
    life.model.data.insert(name.clone(), Data::Secret);
    life.must_endorse(&format!("key resume {key}"))?;
    let restored = format!("{name}.restored-{}", &key["key_".len()..][..8]);
    expect_secret(life, &restored, "first")?;
    life.soon(|| Ok(life.vault()?.write(&restored, &restored)?))?;
    life.model.data.insert(restored, Data::Secret);
    Ok(())
}

/// A gateway that has encrypted before learns of a rotation only from the next request.
fn encrypt_at_second_gateway(life: &mut Life) -> Result<(), Fault> {
    let (name, machine) = (life.dice.name("ciphertext"), life.running_gateway().machine.clone());
    let second = life.spawn_gateway(&machine, &format!("{name}-"))?;
    (0..2).try_for_each(|_| life.soon(|| Ok(life.vault_at(&second)?.encrypt(&name)?)).map(drop))?;
    life.say(format!("a client of Vault's API requires a new version, and encrypts {name} at the second gateway"));
    let required = life.soon(|| Ok(life.vault()?.rotate_and_require()?))?;
    let ciphertext = life.soon(|| Ok(life.vault_at(&second)?.encrypt(&name)?))?;
    let is_new = ciphertext.starts_with(&format!("vault:v{required}:"));
    life.model.data.insert(name, Data::Ciphertext(ciphertext));
    Check::Effect.require(is_new, "the second gateway encrypts below `min_encryption_version`")
}

fn bind_disk(life: &mut Life) -> Result<(), Fault> {
    let name = life.dice.name("tang-disk");
    life.say(format!("a client of Tang binds {name}"));
    let binding = life.soon(|| Ok(life.tang(&name)?.bind()?))?;
    life.model.data.insert(name, Data::Tang(binding));
    Ok(())
}
