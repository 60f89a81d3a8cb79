//! `keymesh instance forget`: removes revoked instances from the tenant's state, which nodes keep in memory.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::machine::forget;
use keymesh_admin::session::env::Env;
use keymesh_wire::duration::DurationError;
use keymesh_wire::time::Millis;

use crate::input::confirm::apply;
use crate::output::Output;

/// The instances to forget.
#[derive(Debug, Args)]
pub(crate) struct Forget {
    /// Revoked instances, by their full id or their id in the cloud's console
    #[arg(value_name = "INSTANCE", required_unless_present = "after", conflicts_with = "after")]
    instances: Vec<String>,
    /// Forget every instance automatically this long after its revocation; `never` ends this
    #[arg(long = "delay", alias = "after", value_name = "TIME|never", value_parser = delay)]
    after: Option<Delay>,
}

/// Time after a revocation at which the instance is forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delay {
    After(Millis),
    Never,
}

fn delay(text: &str) -> Result<Delay, DurationError> {
    if text.trim() == "never" { Ok(Delay::Never) } else { text.parse().map(Delay::After) }
}

/// Runs the command.
pub fn run(env: &Env, forget: &Forget) -> Result<Output, AdminError> {
    let plan = match forget.after {
        Some(Delay::After(span)) => forget::set_delay(env, Some(span)),
        Some(Delay::Never) => forget::set_delay(env, None),
        None => forget::now(env, &forget.instances),
    };
    apply(env, plan?)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_delay_is_a_duration_or_never() {
        assert_eq!(delay("30d"), Ok(Delay::After(Millis::seconds(30 * 24 * 3600))));
        assert_eq!(delay("never"), Ok(Delay::Never));
        assert!(delay("soon").is_err());
    }
}
