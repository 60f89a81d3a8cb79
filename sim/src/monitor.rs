//! The monitor: reads observations, counts them, and reports forbidden events at once.
//!
//! It holds every statement that was ever written to a disk, each decoded once, and never uses the nodes' own
//! interpretation. The oracle ([`crate::model`]) follows the contents of every disk, and the named checks
//! ([`crate::checks`]) compare against it. To add a check, create a module there, pass it observations, and name it
//! after its invariant.

use std::collections::BTreeMap;

use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;

use crate::checks::Checks;
use crate::coverage::Coverage;
use crate::kinds;
use crate::model::Model;
use crate::observation::Observation;

/// The knowledge of an outside observer about a run.
#[derive(Debug, Default)]
pub struct Monitor {
    /// All statements that ever reached a disk.
    pub statements: BTreeMap<StatementId, CheckedStatement>,
    pub coverage: Coverage,
    /// The oracle.
    pub model: Model,
    pub checks: Checks,
}

impl Monitor {
    /// Processes an observation. Returns violations.
    pub(crate) fn on_observation(&mut self, at: u64, observation: &Observation<'_>) -> Vec<String> {
        self.coverage.on_observation(at, observation);
        match observation {
            Observation::Stored { node, id, bytes } => self.stored(at, *node, *id, bytes),
            Observation::Started { node, statements } => {
                self.model.started(*node, *statements);
                self.checks.on_observation(at, &self.model, &mut self.coverage, observation)
            }
            _ => self.checks.on_observation(at, &self.model, &mut self.coverage, observation),
        }
    }

    /// I2: only correctly signed statements whose parents are stored are written to a disk.
    fn stored(&mut self, at: u64, node: usize, id: StatementId, bytes: &[u8]) -> Vec<String> {
        let new = !self.statements.contains_key(&id);
        if new {
            match CheckedStatement::from_bytes(bytes) {
                Ok(statement) if statement.id() == id => {
                    if let Some(body) = statement.signed_body() {
                        self.coverage.count(format!("statements {}", kinds::statement(body)));
                        if let Body::Sharing(word) = body {
                            self.coverage.count(format!("words on epochs {}", kinds::sharing_act(&word.act)));
                        }
                    }
                    self.statements.insert(id, statement);
                }
                Ok(other) => return vec![format!("I2: n{} stores {} under {id}", node + 1, other.id())],
                Err(error) => return vec![format!("I2: n{} stores bytes that are not a statement: {error}", node + 1)],
            }
        }
        let Some(statement) = self.statements.get(&id).filter(|statement| new || statement.bytes() == bytes) else {
            return vec![format!("I2: n{} stores other bytes under {id}", node + 1)];
        };
        if let Err(error) = self.model.stored(node, statement) {
            return vec![format!("I2: n{} stores {id}, but {error}", node + 1)];
        }
        self.checks.stored(at, &self.model, &mut self.coverage, node, statement, new)
    }
}
