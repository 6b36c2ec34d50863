//! Corrects the durations in a request that is sent late, or retried.
//!
//! Clients and nodes share no clock, so such a duration counts from the arrival of the request. The correction is appended to the
//! encoded request, since decoders take the last value of a field.

use bytes::Bytes;
use meshstore_api::proto::v1;
use prost::Message;

use super::rpc::{Method, Rpc};

/// Returns the message to send in an attempt, with its durations corrected. `elapsed_ms` returns the time since the
/// call began. It is a closure so that the clock is read only for the methods that need a correction.
pub(super) fn correct(method: &Method, message: &Bytes, elapsed_ms: impl FnOnce() -> u64) -> Bytes {
    match correction(method, message, elapsed_ms) {
        Some(correction) => [message.as_ref(), &correction].concat().into(),
        None => message.clone(),
    }
}

fn correction(method: &Method, message: &Bytes, elapsed_ms: impl FnOnce() -> u64) -> Option<Vec<u8>> {
    let delay_ms = || Some(elapsed_ms()).filter(|delay_ms| *delay_ms > 0);
    if method.path == v1::StartEngineRequest::METHOD.path {
        // Otherwise the process would seem to be younger than its successor.
        let running_ms =
            delay_ms()?.saturating_add(<v1::StartEngineRequest as Message>::decode(message.clone()).ok()?.running_ms);
        return Some(v1::StartEngineRequest { running_ms, ..Default::default() }.encode_to_vec());
    }
    if method.path == v1::RequestReplyRequest::METHOD.path {
        // Otherwise the request would outlive its caller's wait.
        let delay_ms = delay_ms()?;
        let timeout_ms = <v1::RequestReplyRequest as Message>::decode(message.clone()).ok()?.timeout_ms;
        let timeout_ms = timeout_ms.saturating_sub(delay_ms).max(1).min(timeout_ms);
        return Some(v1::RequestReplyRequest { timeout_ms, ..Default::default() }.encode_to_vec());
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_three_seconds<R: Rpc + Message + Default>(request: R) -> R {
        let corrected = correct(R::METHOD, &request.encode_to_vec().into(), || 3_000);
        <R as Message>::decode(corrected).unwrap()
    }

    #[test]
    fn a_late_attempt_has_its_durations_corrected_for_elapsed_time() {
        let start = |running_ms| v1::StartEngineRequest { node: "a".into(), running_ms, ..Default::default() };
        assert_eq!(after_three_seconds(start(5)), start(3_005));
        let request = |timeout_ms| v1::RequestReplyRequest { to: "a".into(), timeout_ms, ..Default::default() };
        assert_eq!([7_000, 2_000, 0].map(request).map(after_three_seconds), [4_000, 1, 0].map(request));
    }
}
