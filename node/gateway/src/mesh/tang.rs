//! Tang keys: custodians compute their shares of a machine's key when it is needed, and no process has the key itself.
//!
//! [`keymesh_opening`] compares and combines the shares. If they do not fit together, the request is repeated without each
//! custodian in turn.

use std::time::Duration;

use keymesh_custody::seats::{ExchangeError, SeatPlan};
use keymesh_opening::{Point, Reply, Unusable};
use keymesh_wire::gateway::{GatewayTask, TangMachine};

use super::requests::{Requests, WantedVersion};
use crate::service::{Caller, KeyTest, ServiceError};

impl Requests {
    /// Returns the public Tang key of a machine.
    ///
    /// # Errors
    /// Those of [`Requests::ask`]; [`ServiceError::Invalid`] if the root has no Tang keys.
    pub(crate) async fn tang_key(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        machine: TangMachine,
        within: Duration,
    ) -> Result<Point, ServiceError> {
        let (plan, dishonest) = (seats(wanted)?, usize::from(wanted.root.quorums.first().faults));
        let custodians = wanted.root.quorums.members();
        let combine = move |reply: &Reply| reply.tang_key(plan, &custodians, dishonest);
        self.ask(caller, wanted, GatewayTask::Advertise(machine), within, combine).await
    }

    /// Multiplies a point by the Tang key of a machine, if its public half is expected.
    ///
    /// # Errors
    /// Those of [`Requests::tang_key`]; [`ServiceError::NotFound`] if the machine has another key.
    pub(crate) async fn tang_exchange(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        machine: TangMachine,
        point: Point,
        is_expected: KeyTest,
        within: Duration,
    ) -> Result<Point, ServiceError> {
        let task = GatewayTask::Exchange(machine.clone(), point.to_vec());
        let exchange = |is_final: bool| {
            let (plan, is_expected) = (seats(wanted)?, is_expected.clone());
            Ok::<_, ServiceError>(move |reply: &Reply| -> Result<Result<Point, ServiceError>, Unusable> {
                match reply.tang_exchange(plan, &point, &*is_expected) {
                    Ok(point) => Ok(Ok(point)),
                    Err(ExchangeError::Point) => Ok(Err(ServiceError::Invalid("point".to_owned()))),
                    Err(ExchangeError::Disagreement { .. }) if !is_final => Ok(Err(ServiceError::NotFound)),
                    Err(error) => Err(reply.suspicious(&error)),
                }
            })
        };
        let first = self.ask(caller, wanted, task.clone(), within, exchange(false)?).await?;
        if first != Err(ServiceError::NotFound) {
            return first;
        }
        // Either the client wants another key, or a custodian answered falsely.
        let key = self.tang_key(caller, wanted, machine, within).await?;
        if !is_expected(&key) {
            return Err(ServiceError::NotFound);
        }
        self.ask(caller, wanted, task, within, exchange(true)?).await?
    }
}

fn seats(wanted: &WantedVersion) -> Result<SeatPlan, ServiceError> {
    let none = "root for Tang: it needs one committee of a few custodians, and no hardware terms";
    wanted.root.seats.ok_or_else(|| ServiceError::Invalid(none.to_owned()))
}
