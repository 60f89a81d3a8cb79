//! Decides what a client hears while this gateway does not know it, or not its keys.
//!
//! A client that hears that its credentials are invalid gives up, or alerts its operators about the wrong problem. That
//! answer is only true while the custodians confirm the list of clients.

use keymesh_wire::ids::KeyId;

use crate::service::{Health, KeyService, RegisteredClient, ServiceError};

/// Returns the reason why this gateway may not know all its clients now. Protocols then report a temporary failure. The
/// text contains no details, because the client has not proved its identity.
pub(crate) fn doubt(service: &dyn KeyService) -> Option<&'static str> {
    match service.health() {
        Health::Serving => None,
        Health::Unreachable { .. } => Some("too few custodians can be reached; try again"),
        Health::Rejected { .. } => Some("the custodians reject this gateway; its log says why"),
    }
}

/// Returns an error if this gateway has not learned the names of all keys to which a client is restricted. It knows these by
/// their ids until then, so a search by name would miss them.
pub(crate) fn check_key_names(client: &RegisteredClient) -> Result<(), ServiceError> {
    match client.objects.iter().any(|name| name.parse::<KeyId>().is_ok()) {
        true => {
            Err(ServiceError::Unavailable("this gateway does not know the names of the client's keys yet".to_owned()))
        }
        false => Ok(()),
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Returns the states in which custodians do not confirm the list of clients.
    pub(crate) fn not_serving() -> [Health; 2] {
        [Health::Unreachable { reason: "no route".to_owned() }, Health::Rejected { reason: "revoked".to_owned() }]
    }
}
