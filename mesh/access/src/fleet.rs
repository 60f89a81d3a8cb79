//! Joins a fleet, and renews the membership. Both are the same request, which changes nothing before a renewal is due.
//!
//! A dishonest node could report success without asking the custodians, or name a late time for the next renewal. So several
//! nodes have to confirm the machine and its times.
//!
//! The agent does not verify the custodians' votes instead, because it does not follow the changes of committees.

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_wire::api::Enrolled;
use keymesh_wire::body::InstanceName;
use keymesh_wire::fleet::{Application, FleetMembership};
use keymesh_wire::ids::TenantId;
use keymesh_wire::ticket::TicketFile;

use crate::agent::Agent;
use crate::agreement::Confirmable;
use crate::evidence::Evidence;
use crate::keys::Known;
use crate::node_pool::{Answered, NodePoolError};

/// A fleet's machine. Its times are no later than those that an honest node reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub instance: InstanceName,
    pub membership: FleetMembership,
}

impl Confirmable for Member {
    fn agrees_with(&self, other: &Self) -> bool {
        self == other
    }

    // Honest nodes differ if they have received different votes.
    fn is_covered_by(&self, other: &Self) -> bool {
        let (ours, theirs) = (self.membership, other.membership);
        // An agent that sends no proofs gets no keys, so that is not the cautious answer.
        let sends_enough = ours.proof.is_some() == theirs.proof.is_some() && ours.proof <= theirs.proof;
        self.instance == other.instance && ours.renews <= theirs.renews && ours.until <= theirs.until && sends_enough
    }
}

impl Agent {
    /// Enrols the agent's identity in a fleet, or renews its membership if that is due. The evidence must cover
    /// [`Challenge::of_fleet`](keymesh_wire::evidence::Challenge::of_fleet).
    ///
    /// # Errors
    /// [`NodePoolError::Unacknowledged`] if too few nodes confirm it; another error if none does.
    pub fn join_fleet(
        &self,
        tenant: TenantId,
        application: &Application,
        evidence: &Evidence,
        known: &Known,
    ) -> Result<Answered<Member>, NodePoolError> {
        let no_ticket = TicketFile { ticket: Vec::new(), bearer: None, sealed: None };
        let (enrol, fleet) =
            (self.enrolment(tenant, evidence, no_ticket, Some(application.clone())), application.fleet.clone());
        let exchange = move |client: Client| {
            let address = client.address();
            let Enrolled { facts, membership, .. } = enrol(client)?;
            let membership = membership.filter(|_| facts.fleet() == Some(&fleet)).ok_or_else(|| {
                let what = format!("this machine is enrolled, but not in fleet {fleet}; use its first join file");
                ClientError::Useless { address, what, passing: false }
            })?;
            Ok(Member { instance: facts.instance, membership })
        };
        self.for_votes().ask_for_agreement(known, exchange).map(|(answered, _)| answered)
    }
}

#[cfg(test)]
#[path = "fleet_tests.rs"]
pub(crate) mod tests;
