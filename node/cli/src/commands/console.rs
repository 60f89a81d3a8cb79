//! `keymesh console`: signs in to the web console that a node serves.

use std::net::{IpAddr, SocketAddr};

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::connect;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::tenant_lookup::tenant_id;
use keymesh_admin::text::Render;
use keymesh_admin::text::time::exact_span;
use keymesh_admin::text::view::{Detail, View};
use keymesh_server::config::HttpsUrl;
use keymesh_wire::api::{ConsoleLink, OpenConsole};
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::output::Output;

/// Use the web console.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print a link that signs you in to a node's web console
    #[command(after_help = "\
Examples:
  keymesh console login
  keymesh console login --tenant acme --as ann.key
  keymesh console login --node n1.example:7401

The link works once and for a minute. The console shows what your key may read in the tenant, and changes nothing. Nodes
serve it only if their node.toml has the section [console].")]
    Login,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Login => login(env),
    }
}

/// Gets a link from the first node that serves a console.
fn login(env: &Env) -> Result<Output, AdminError> {
    let (mesh, signer, tenant) = (env.mesh()?, env.signer()?, tenant_id(env, None)?);
    let mut errors = Vec::new();
    for door in env.doors() {
        let session = connect::open_session(env, &door, mesh, &*signer, tenant);
        match session.and_then(|mut session| session.post_json("/v1/console", &OpenConsole {})) {
            Ok(link) => return Ok(Output::of(&Login::of(link, door.name, door.address), Detail::Summary)),
            Err(error) => errors.push(error),
        }
    }
    Err(AdminError::no_node_succeeded("no node opened its web console", errors))
}

/// The result of `keymesh console login`.
#[derive(Debug, Serialize)]
struct Login {
    url: String,
    /// The name of the node.
    node: String,
    /// The time within which the link must be used.
    valid_ms: Millis,
    /// The fingerprint of the certificate, if the node created it itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_sha256: Option<String>,
    /// The command that makes the console reachable from this machine, if it accepts connections only from its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    forward: Option<String>,
}

impl Login {
    fn of(link: ConsoleLink, node: String, door: SocketAddr) -> Self {
        let forward = forward(&link.url, door);
        Self { url: link.url, node, valid_ms: link.valid, certificate_sha256: link.certificate, forward }
    }
}

/// Returns the command that forwards a port to a console on another machine that only that machine can reach.
fn forward(url: &str, door: SocketAddr) -> Option<String> {
    let url: HttpsUrl = url.parse().ok()?;
    let is_local = url.host().parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let (port, machine) = (url.port(), door.ip());
    (is_local && !machine.is_loopback()).then(|| format!("ssh -N -L {port}:{}:{port} {machine}", url.host()))
}

impl Render for Login {
    fn text(&self, _: &View) -> String {
        let Self { url, node, valid_ms, certificate_sha256, forward } = self;
        let mut lines = vec![url.clone(), format!("The link works once, within {}.", exact_span(*valid_ms))];
        if let Some(forward) = forward {
            lines.push(format!("{node} accepts connections to its console only from its own machine, so first run:"));
            lines.push(format!("  {forward}"));
        }
        if let Some(hash) = certificate_sha256 {
            lines.push("Your browser warns about the certificate. Continue only if this is its SHA-256:".to_owned());
            lines.push(format!("  {hash}"));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn a_link_with_what_is_needed_to_open_it() {
        let link = ConsoleLink {
            url: "https://127.0.0.1:7480/sign-in?link=c2VjcmV0".into(),
            valid: Millis::seconds(60),
            certificate: Some("07".repeat(32)),
        };
        let door = |text: &str| -> SocketAddr { text.parse().expect("an address") };
        assert_matches("console-login", &Login::of(link.clone(), "n1".into(), door("10.0.0.5:7401")));
        let local = Login::of(link.clone(), "n1".into(), door("127.0.0.1:7401"));
        let public = ConsoleLink { url: "https://keymesh.example/sign-in?link=c2VjcmV0".into(), ..link };
        let public = Login::of(public, "n1".into(), door("10.0.0.5:7401"));
        assert_eq!((local.forward, public.forward), (None, None));
    }
}
