//! Recovery holders of tenants, and their drills.

use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;

use super::{FollowUp, Run};
use crate::holders::{self, Drill};

impl Run {
    /// Names recovery holders for a tenant's root. If there are some, lets them do a drill.
    pub(super) fn recovery(&mut self, tenant: usize, node: usize) {
        let Some(state) = self.state(node, tenant).filter(|state| state.is_at_level_3()) else { return };
        let Some(root) = state.live_root().map(|root| root.id) else { return };
        let known = state.recovery_sets.iter().find(|(_, set)| set.holders.root == root).map(|(id, _)| *id);
        match known {
            Some(set) => self.drill(tenant, node, set),
            None => {
                let set = if state.has(Rule::MASKS) { holders::hybrid_set(root) } else { holders::set(root) };
                self.say(tenant, node, &Body::NameHolders(set), Vec::new(), FollowUp::Nothing);
            }
        }
    }

    /// Draws two of the three holders.
    pub(super) fn present_holders(&mut self) -> Vec<u8> {
        let absent = self.place(3) as u8 + 1;
        (1..=3).filter(|holder| *holder != absent).collect()
    }

    fn drill(&mut self, tenant: usize, node: usize, set: StatementId) {
        let present = self.present_holders();
        let id = self.tenants[tenant].document();
        let mut rng = self.world.rng.clone();
        let document = self.world.node(node).replica().and_then(|replica| replica.document(&id));
        let done = document.and_then(|document| {
            let done = holders::drill(document, &set, &present, &mut rng)?;
            let dealers = done.false_deals.iter().filter_map(|deal| document.graph().get(deal));
            let dealers: Vec<_> = dealers.map(|statement| statement.author()).collect();
            Some((done, dealers))
        });
        self.world.rng = rng;
        let Some((Drill { passed, false_deals }, dealers)) = done else { return };
        for dealer in dealers.iter().filter_map(|dealer| self.world.index_of(dealer)).collect::<Vec<_>>() {
            if !self.scenario.byzantine.contains(&dealer) {
                self.world.violation(format!("n{} dealt a false value to recovery holders", dealer + 1));
            }
        }
        match passed {
            Some(passed) => {
                self.say(tenant, node, &Body::PassDrill(passed), Vec::new(), FollowUp::Nothing);
                self.count("drills of recovery holders");
            }
            None if false_deals.is_empty() => self.world.violation("recovery holders cannot use their shares"),
            None => {}
        }
    }
}
