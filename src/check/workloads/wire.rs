//! Calls without the client's own retries, for workloads that test single attempts.

use std::time::Duration;

use meshstore_api::{Error, Result, proto::error_from_status};
use tonic::Request;

pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// A request with a deadline.
pub(super) fn request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(ATTEMPT_TIMEOUT);
    request
}

/// The result of one attempt. Without a response in time, its outcome is unknown.
pub(super) async fn attempt_result<T>(
    result: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T> {
    match tokio::time::timeout(ATTEMPT_TIMEOUT * 2, result).await {
        Ok(result) => result.map(tonic::Response::into_inner).map_err(|status| error_from_status(&status)),
        Err(_) => Err(Error::Unknown("no answer".into())),
    }
}
