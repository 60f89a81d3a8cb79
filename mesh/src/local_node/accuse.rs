//! Proofs that a node publishes: against custodians with false partials, and of agents whose keys two machines use.
//!
//! A node only publishes a proof that it has verified, and only once per custodian and epoch. All other nodes verify it
//! again.

use keymesh_opening::{Fault, Invalid};
use keymesh_wire::api::Submitted;
use keymesh_wire::body::{Body, CustodianAccusation};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, TenantId};
use keymesh_wire::receipt::{Fork, VerifiedReceipt};

use super::LocalNode;
use crate::accusation::AccusationRejected;
use crate::state::TenantState;
use crate::step::{Cause, Context, Effect};
use crate::warning::{Misconduct, Warning};

/// A custodian that gave an invalid partial.
#[derive(Debug, PartialEq, Eq)]
pub struct Culprit {
    pub custodian: NodeId,
    /// The hardware term, if it gave a false value for one.
    pub term: Option<String>,
    /// The proof for other nodes, or None if the custodian did not sign.
    pub proof: Option<Box<CustodianAccusation>>,
    /// True if only its values of a mask differ, which the generation's author can cause, too.
    pub is_in_doubt: bool,
}

impl Culprit {
    /// Names the custodian of an answer that cannot be used.
    pub fn new(custodian: NodeId, Invalid { fault, proof }: Invalid) -> Self {
        let is_in_doubt = fault == Fault::MaskValues;
        let term = match fault {
            Fault::HardwareTerm { name } => Some(name),
            Fault::NotForUs
            | Fault::Expired
            | Fault::Malformed(_)
            | Fault::OtherCommittee
            | Fault::Proof(_)
            | Fault::MaskValues => None,
        };
        Self { custodian, term, proof, is_in_doubt }
    }
}

impl LocalNode {
    /// Publishes a valid accusation, unless the document already contains a proof of the same. Returns the statement
    /// with the proof.
    pub(crate) fn accuse(
        &mut self,
        tenant: TenantId,
        accusation: CustodianAccusation,
        cx: &mut Context<'_>,
    ) -> Result<Submitted, WireError> {
        self.refold_now();
        let state = self
            .tenant_state(&tenant)
            .ok_or_else(|| WireError::new(Code::NotServedHere, "this node does not hold the tenant's document"))?;
        let claim = accusation.claim().map_err(AccusationRejected::from)?;
        if let Some(known) = state.known_accusation(&claim.binding) {
            return Ok(Submitted { statements: vec![known.statement] });
        }
        state.verify_accusation(&accusation)?;
        let custodian = claim.binding.custodian;
        let id = self.author(tenant.into(), &Body::AccuseCustodian(accusation), cx);
        let id = id.ok_or_else(|| WireError::new(Code::Internal, "the accusation could not be published"))?;
        self.refold_now();
        let text = format!("{custodian} sent an invalid partial; {id} is the proof");
        cx.step.effects.push(Effect::Warn(Warning::accusing(custodian, Misconduct::FalsePartial, text)));
        Ok(Submitted { statements: vec![id] })
    }

    /// Publishes a proof that two machines use an agent's key, unless that is already known.
    pub(crate) fn report_fork(&mut self, tenant: TenantId, fork: Fork, cx: &mut Context<'_>) {
        let agent = fork.agent;
        // If the key is already withheld, no second proof is needed, so do not verify its signatures.
        let Some(known) = VerifiedReceipt::read_own(&fork.known) else { return };
        let is_news = |state: &&TenantState| !state.is_withheld(&agent, &known.key, true);
        let Some(state) = self.tenant_state(&tenant).filter(is_news) else { return };
        if fork.receipts().is_err() {
            return;
        }
        let what = format!("two machines use the key of {agent}, or one of its disks was rolled back");
        // The statement counts only in a document with blocks.
        if state.block > 0 && self.author(tenant.into(), &Body::ReportFork(fork), cx).is_some() {
            let what =
                format!("{what}: keys are withheld until an admin decides with `keymesh instance accept` or `reject`");
            cx.step.effects.push(Effect::WarnWhile(Cause::Held(tenant, agent), what));
        } else {
            cx.step.effects.push(Effect::Warn(what.into()));
        }
    }

    /// Warns operators about custodians with false partials, and publishes the proofs that this node has.
    pub(crate) fn name_culprits(&mut self, tenant: TenantId, culprits: Vec<Culprit>, cx: &mut Context<'_>) {
        for Culprit { custodian, term, proof, is_in_doubt } in culprits {
            if is_in_doubt {
                let what = format!("the answer of {custodian} for a lease was not used: {}", Fault::MaskValues);
                self.warn_about(custodian, what, cx);
                continue;
            }
            let accusing = |text| Warning::accusing(custodian, Misconduct::FalsePartial, text);
            let warning = match (proof.map(|proof| self.accuse(tenant, *proof, cx)), term) {
                (None, Some(term)) => {
                    accusing(format!("{custodian} sent a false value for hardware term {term}; check its token"))
                }
                (None, None) => format!("{custodian} sent no usable partial, and signed nothing that proves it").into(),
                (Some(Ok(_)), _) => accusing(format!("{custodian} sent an invalid partial")),
                (Some(Err(error)), _) => accusing(format!("{custodian} sent an invalid partial; {}", error.message)),
            };
            self.warn_about(custodian, warning, cx);
        }
    }
}
