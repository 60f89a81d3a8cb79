//! This node's own addresses, which can change if `node.toml` gives them as host names.

use std::sync::Arc;
use std::time::Duration;

use keymesh_wire::addresses;
use keymesh_wire::ids::NodeId;

use crate::config::{self, AdvertisedHost, Config, ConfigError};
use crate::disk::MeshCopy;
use crate::node::Node;
use crate::node::addresses::ReachedAt;
use crate::node::warnings::Warning;

/// Interval between two look-ups.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the addresses at which others reach this node. If a name currently has no address, returns those that the
/// node signed last, because the name service may itself wait for keys.
///
/// # Errors
/// [`ConfigError::Unresolved`] if the node has never signed any.
pub(crate) fn reached_at(
    config: &Config,
    kept: &MeshCopy,
    me: &NodeId,
    warnings: &mut Vec<Warning>,
) -> Result<ReachedAt, ConfigError> {
    let records = addresses::newest(config.mesh, &kept.read().unwrap_or_default());
    let before = records.get(me).and_then(ReachedAt::of);
    // Addresses that are not given as names come from the file.
    let now = before.map_or(config.advertise, |ReachedAt { first, .. }| config::Addresses {
        mesh: if config.advertised_names.mesh.is_some() { first.mesh } else { config.advertise.mesh },
        door: if config.advertised_names.door.is_some() { first.door } else { config.advertise.door },
    });
    let first = match (config.advertised_names.look_up(now, config.listen), before) {
        (Err(error), Some(_)) => {
            warnings.push(format!("{error}; announcing the last known address until then").into());
            now
        }
        (found, _) => found?,
    };
    let known = before.and_then(|before| before.second);
    let second = config.second_addresses(known).unwrap_or_else(|error| {
        warnings.push(format!("{error}; announcing the last known address until then, if there is one").into());
        known
    });
    Ok(ReachedAt { first, second })
}

/// Looks the names up regularly, and sends new addresses to the other nodes.
pub async fn follow(node: Arc<Node>, config: Config) {
    let has_names = config.advertised_names.is_some() || matches!(config.also, Some(AdvertisedHost::Name(_)));
    while let Some(now) = node.addresses.reached_at().filter(|_| has_names) {
        tokio::time::sleep(LOOK_UP_INTERVAL).await;
        let config = config.clone();
        // A temporary failure of the name service changes nothing.
        let look_up = move || ReachedAt {
            first: config.advertised_names.look_up(now.first, config.listen).unwrap_or(now.first),
            second: config.second_addresses(now.second).unwrap_or(now.second),
        };
        if let Ok(found) = tokio::task::spawn_blocking(look_up).await
            && node.addresses.move_to(found)
        {
            let [mesh, door] = found.lists().map(|list| list.join(", "));
            tracing::info!(%mesh, %door, "this node has new addresses");
            node.announce_own_addresses();
        }
    }
    std::future::pending().await
}
