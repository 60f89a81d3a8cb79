// A service gets a key. Its machine is enrolled, and a policy permits the key.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use keymesh_access::{Agent, CheckedKey, KeyRequest, Known, NodePool, Reading};
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::pins::Pins;

fn main() -> Result<(), Box<dyn Error>> {
    let got = get_key(&std::env::args().skip(1).collect::<Vec<_>>())?;
    got.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
    println!("version {} has {} bytes", got.version(), got.key().expose_secret().len());
    Ok(())
}

pub fn get_key(arguments: &[String]) -> Result<CheckedKey<Reading>, Box<dyn Error>> {
    let [identity, pins, mesh, key, kept, nodes @ ..] = arguments else {
        return Err("usage: service_key agent.key agent.pins MESH KEY VERSION_FILE ADDRESS...".into());
    };
    let identity = keyfile::load(Path::new(identity), KeyKind::Agent)?;
    // The pins name the tenant's roots and lessees.
    let pins = Pins::read(Path::new(pins))?.ok_or("there are no pins; write them with `keymesh agent config`")?;
    // The service's data needs the same version after a rotation.
    let version = if fs::exists(kept)? { Some(fs::read_to_string(kept)?.parse()?) } else { None };
    let wanted = KeyRequest { version, ..KeyRequest::newest(mesh.parse()?, pins.tenant, key.parse()?) };
    let addresses: Vec<_> = nodes.iter().map(|address| address.parse()).collect::<Result<_, _>>()?;

    let agent = Agent::new(NodePool::new(wanted.mesh, addresses), Arc::new(identity));
    // Custodians prove the key, or two nodes have to agree on it. Keep `known` for later requests.
    let known = Known::new(Some(pins));
    let got = agent.key(&wanted, None, Reading, &known)?;
    if version.is_none() {
        AtomicFile::ordinary(Path::new(kept), got.version().to_string().as_bytes())?.place()?;
    }
    Ok(got)
}
