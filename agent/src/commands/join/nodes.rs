//! Merges the nodes of a join file into an existing configuration, without asking any node.
//!
//! An image can be older than the nodes, but an admin may also have written addresses of a proxy on purpose. So the file's
//! nodes replace only those of the previous file, which a comment in the configuration lists. Other addresses stay.

use keymesh_access::node_pool::MAX_ADDRESSES;
use keymesh_agent::config::{self, Node};
use serde::Deserialize;
use serde_json::json;

use super::file::JoinFile;

/// The start of the comment. Released agents reject unknown fields.
const COMMENT: &str = "# nodes of the last join file: ";

/// Returns the line that records the nodes of a file.
pub(super) fn comment(nodes: &[String]) -> String {
    format!("{COMMENT}{}\n", json!(nodes))
}

/// Updates the `text` of a valid configuration. Returns the earlier and the new list if it changes them.
pub(super) fn update(text: &mut String, file: &JoinFile) -> Option<[String; 2]> {
    let committees = file.pins.iter().flat_map(|pins| &pins.roots).flat_map(|root| &root.committees);
    // An agent with two addresses expects two voters, which a mesh of one node does not have.
    let is_alone = file.nodes.len() == 1 && committees.into_iter().all(|committee| committee.members.len() == 1);
    merge(text, &file.nodes, if is_alone { 1 } else { MAX_ADDRESSES })
}

fn merge(text: &mut String, listed: &[String], limit: usize) -> Option<[String; 2]> {
    #[derive(Deserialize)]
    struct Written {
        nodes: toml::Spanned<Vec<String>>,
    }
    let written = toml::from_str::<Written>(text).ok().map(|written| written.nodes);
    let before = written.as_ref().map(|nodes| nodes.get_ref().clone()).unwrap_or_default();
    let line = text.split_inclusive('\n').find(|line| line.starts_with(COMMENT)).unwrap_or_default().to_owned();
    let previous: Vec<String> =
        line.strip_prefix(COMMENT).and_then(|list| serde_json::from_str(list).ok()).unwrap_or_default();
    // An admin may have edited the list since the same file was used.
    if listed.is_empty() || previous == listed && !before.is_empty() {
        return None;
    }
    let kept = before.iter().filter(|node| !contains(listed, node) && !contains(&previous, node));
    let after: Vec<String> = listed.iter().chain(kept).take(limit).cloned().collect();
    if after.len() == before.len() && after.iter().all(|node| contains(&before, node)) {
        return None;
    }
    let list = json!(after).to_string();
    match written {
        Some(nodes) => text.replace_range(nodes.span(), &list),
        None => text.insert_str(0, &format!("nodes = {list}\n")),
    }
    *text = comment(listed) + &text.replacen(&line, "", 1);
    Some([json!(before).to_string(), list])
}

/// Returns true if a list has this address or name, with any zone.
pub(super) fn contains(list: &[String], node: &str) -> bool {
    let place = |text: &str| {
        config::node(text).ok().map(|node| match node {
            Node::Address(candidate) => candidate.address.to_string(),
            Node::Name(name) => name.host,
        })
    };
    list.iter().any(|other| place(other) == place(node))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use keymesh_agent::config::Config;

    use super::*;

    /// Merges the nodes with these ports, and returns the configured ports.
    fn merged(text: &mut String, ports: &[u16]) -> Vec<u16> {
        let listed: Vec<String> = ports.iter().map(|port| format!("aws/a=10.0.0.1:{port}")).collect();
        merge(text, &listed, MAX_ADDRESSES);
        Config::parse(Path::new("agent.toml"), text)
            .expect("valid")
            .nodes
            .iter()
            .map(|node| node.address.port())
            .collect()
    }

    #[test]
    fn a_file_replaces_only_the_nodes_of_the_previous_one() {
        let first = "version = 1 # Süd\nnodes = [\n  \"10.0.0.1:9\",\n] # ours\n[keys]\n";
        let mut text = first.to_owned();
        assert_eq!((merged(&mut text, &[9]), text.as_str()), (vec![9], first));
        assert_eq!(merged(&mut text, &[1, 2]), [1, 2, 9]);
        assert_eq!(merged(&mut text, &[2, 3]), [2, 3, 9]);
        assert!(text.contains("1 # Süd\n") && text.ends_with("] # ours\n[keys]\n"), "{text}");
        assert_eq!(text.matches(COMMENT).count(), 1);
        assert_eq!(merged(&mut "version = 1\n[keys]\n".to_owned(), &[1]), [1]);
    }

    #[test]
    fn the_same_file_keeps_the_changes_of_an_admin() {
        let mut text = "version = 1\n".to_owned();
        merged(&mut text, &[1, 2]);
        text = text.replace("nodes = [\"aws/a=10.0.0.1:1\"", "nodes = [\"aws/a=10.0.0.1:9\"");
        assert_eq!(merged(&mut text, &[1, 2]), [9, 2]);
    }

    #[test]
    fn other_addresses_leave_room_for_those_of_the_file() {
        let others: Vec<String> = (100..).take(MAX_ADDRESSES).map(|port| format!("10.0.0.1:{port}")).collect();
        let ports = merged(&mut format!("version = 1\nnodes = {}\n", json!(others)), &[1, 2]);
        assert_eq!((&ports[..3], ports.len()), (&[1, 2, 100][..], MAX_ADDRESSES));
    }
}
