//! The protocols of clients, and what each of them needs.

use keymesh_wire::body::{ClientOperation, ClientProtocol};

/// Returns the operations that clients of a protocol need, and their usual limit per hour.
pub fn defaults(protocol: ClientProtocol) -> (Vec<ClientOperation>, u32) {
    use ClientOperation::{Decrypt, Destroy, Encrypt, Exchange, Read, Write};
    match protocol {
        ClientProtocol::KmsV2 => (vec![Encrypt, Decrypt], 1000),
        ClientProtocol::Kmip => (vec![Read, Write, Destroy, Encrypt, Decrypt], 1000),
        // Object stores decrypt once for each object that they read.
        ClientProtocol::Vault => (vec![Read, Write, Destroy, Encrypt, Decrypt], 100_000),
        ClientProtocol::Tang => (vec![Exchange], 1000),
        ClientProtocol::Xks => (vec![Encrypt, Decrypt], 100_000),
        ClientProtocol::Other(_) => (Vec::new(), 1),
    }
}

/// Returns true if clients of a protocol use one key, which they do not create themselves.
pub(crate) fn has_own_key(protocol: ClientProtocol) -> bool {
    matches!(protocol, ClientProtocol::KmsV2 | ClientProtocol::Tang | ClientProtocol::Xks)
}

/// Returns true if clients of a protocol prove their identity with a secret.
pub(crate) fn needs_secret(protocol: ClientProtocol) -> bool {
    matches!(protocol, ClientProtocol::Vault | ClientProtocol::Tang | ClientProtocol::Xks)
}
