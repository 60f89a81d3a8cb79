// A program adds a machine and revokes it again, with the key and the tenant in a context of the command line.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use keymesh_admin::{Env, NewMachine, Options, Unattended, add_machine, revoke_machine};

fn main() -> Result<(), Box<dyn Error>> {
    let [context, name] = &std::env::args().skip(1).collect::<Vec<_>>()[..] else {
        return Err("usage: add_and_revoke context.toml NAME".into());
    };
    add_and_revoke(Path::new(context), name)
}

pub fn add_and_revoke(context: &Path, name: &str) -> Result<(), Box<dyn Error>> {
    let options = Options { context: Some(context.to_owned()), ..Options::default() };
    let env = Env::open(options, Arc::new(Unattended))?;

    // A plan is checked, but changes nothing.
    let plan = add_machine(&env, &NewMachine::named(name))?.plan;
    for change in &plan.consequences().changes {
        println!("{} ({} endorsements missing)", change.summary, change.missing_endorsements);
    }
    let added = plan.apply(&env)?;
    // Only the machine should get this file, for `keymesh-agent join`.
    println!("the join file has {} bytes", added.join_file.expose_secret().len());

    let mut revoked = revoke_machine(&env, &added.instance, "only an example")?.apply(&env)?;
    if !revoked.wait_until_effective(&env) {
        return Err("too few custodians have the revocation yet".into());
    }
    Ok(())
}
