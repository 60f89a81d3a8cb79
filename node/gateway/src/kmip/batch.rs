//! Performs the operations of a message in their order.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::enums::{Operation, ResultReason};
use super::failure::Failure;
use super::message::{Request, RequestItem, ResponseItem, response_size};
use super::operations::{self, Context};
use super::ttlv::Writer;

/// The largest response.
const MAX_RESPONSE: usize = 1024 * 1024;

/// Performs the operations until one fails, or all of them if the client wants that. Ends after `within`.
pub async fn run<'m>(request: &Request<'m>, context: &mut Context<'_>, within: Duration) -> Vec<ResponseItem<'m>> {
    let limit = request.maximum_response.unwrap_or(MAX_RESPONSE).min(MAX_RESPONSE);
    let mut responses = Vec::with_capacity(request.items.len());
    let deadline = Instant::now() + within;
    for item in &request.items {
        // Only the late operation fails, because the client must learn what the earlier ones have created.
        let result = timeout_at(deadline, run_item(item, context)).await;
        let is_late = result.is_err();
        let result = result.unwrap_or_else(|_| {
            let message = "the custodians did not answer in time, so a change may still take effect; try again later";
            Err(Failure::new(ResultReason::GeneralFailure, message))
        });
        responses.push(ResponseItem { operation: Some(item.operation), id: item.id, result });
        let size = response_size(&responses);
        let Some(last) = responses.last_mut() else { break };
        // The client must learn what it has changed, even if that is longer than it wants.
        let only_reads = Operation::from_number(item.operation).is_some_and(operations::only_reads);
        if last.result.is_ok() && only_reads && size > limit {
            let message = format!("the response would have {size} bytes; the limit is {limit}");
            last.result = Err(Failure::new(ResultReason::ResponseTooLarge, message));
        }
        if is_late || (last.result.is_err() && !request.continues_after_errors) {
            break;
        }
    }
    responses
}

async fn run_item(item: &RequestItem<'_>, context: &mut Context<'_>) -> Result<Writer, Failure> {
    if item.has_critical_extension {
        return Err(Failure::unsupported(
            "the request has a critical Message Extension, which this server does not know",
        ));
    }
    let operation = Operation::from_number(item.operation);
    let unsupported = || {
        let message = format!("this server does not support the operation with the number {}", item.operation);
        Failure::new(ResultReason::OperationNotSupported, message)
    };
    operations::run(context, operation.ok_or_else(unsupported)?, item.payload).await
}
