//! The transit engine: encrypts data under keys that clients never see.

mod batch;
mod data;
mod imported;
mod keys;
mod tools;

pub(super) use self::imported::{Cipher, MAX_KEY_VERSIONS, import};
pub(super) use self::keys::KnownKeys;
use super::answer::{Failure, Outcome};
use super::call::Call;
use super::request::Verb;

/// Returns true if the transit engine has this area. Names of the key-value engine's areas are different, so a mount can
/// have both.
pub(super) fn has(area: &str) -> bool {
    matches!(area, "keys" | "encrypt" | "decrypt" | "rewrap" | "datakey" | "random" | "hash")
}

/// Returns true if only Vault's transit engine has this area.
pub(super) fn lacks(area: &str) -> bool {
    UNSUPPORTED.contains(&area)
}

/// Areas of Vault that keymesh does not have.
const UNSUPPORTED: [&str; 11] = [
    "backup",
    "byok-export",
    "cache-config",
    "export",
    "hmac",
    "import",
    "restore",
    "sign",
    "trim",
    "verify",
    "wrapping_key",
];

/// Answers a request for a path below a mount.
pub(super) async fn answer(call: &Call<'_>, mount: &str, path: &[&str]) -> Outcome {
    match (call.verb, path) {
        (Verb::List, ["keys"]) => call.list(&[format!("transit/{mount}/")]).await,
        (Verb::Read, ["keys", name]) => keys::read(call, mount, name).await,
        (Verb::Write, ["keys", name]) => keys::create(call, mount, name).await,
        (Verb::Delete, ["keys", name]) => keys::delete(call, mount, name).await,
        (Verb::Write, ["keys", name, "rotate"]) => keys::rotate(call, mount, name).await,
        (Verb::Write, ["keys", name, "config"]) => keys::configure(call, mount, name).await,
        (Verb::Write, ["encrypt", name]) => data::encrypt(call, mount, name).await,
        (Verb::Write, ["decrypt", name]) => data::decrypt(call, mount, name).await,
        (Verb::Write, ["rewrap", name]) => data::rewrap(call, mount, name).await,
        (Verb::Write, ["datakey", kind, name]) => data::data_key(call, mount, kind, name).await,
        (Verb::Write, ["random", parameters @ ..]) => tools::random(&call.fields, parameters),
        (Verb::Write, ["hash", parameters @ ..]) => tools::hash(&call.fields, parameters),
        (_, ["export", ..]) => Err(Failure::invalid("private key material is not exportable")),
        (_, [area, ..]) if lacks(area) => {
            Err(Failure::unsupported(format!("unsupported operation: keymesh has no `{area}`")))
        }
        _ => Err(Failure::unsupported("unsupported operation")),
    }
}
