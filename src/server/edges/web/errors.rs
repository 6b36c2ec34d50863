//! Errors as the Connect protocol writes them: an HTTP status, and JSON with the code, the message and the details.

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use http::{
    HeaderValue, Response, StatusCode,
    header::{CONTENT_TYPE, RETRY_AFTER},
};
use http_body_util::Full;
use meshstore_api::{Error, proto::error_from_status};
use prost::Message as _;
use serde::Serialize;
use serde_json::{Value, json};
use tonic::{Code, Status, body::Body};
use tonic_types::pb;

/// The response to a unary call that has failed. Without `http`, the HTTP status follows from the code.
pub(crate) fn refusal(http: Option<StatusCode>, status: &Status) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::<bytes::Bytes>::from(
        serde_json::to_vec(&error_json(status)).unwrap_or_default(),
    )));
    *response.status_mut() = http.unwrap_or(http_status(status.code()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let error @ Error::ResourceExhausted { retry_after_ms, .. } = error_from_status(status)
        && !error.is_full()
    {
        response.headers_mut().insert(RETRY_AFTER, retry_after_ms.div_ceil(1_000).into());
    }
    response
}

/// An error as JSON, with the message before the details, since people read it.
#[derive(Serialize)]
pub(super) struct ErrorJson<'s> {
    code: &'static str,
    message: &'s str,
    details: Vec<Value>,
}

/// Describes an error. Details are encoded, as the protocol demands; `ErrorInfo` is also spelled out, for callers without protobuf.
pub(super) fn error_json(status: &Status) -> ErrorJson<'_> {
    let details = pb::Status::decode(status.details()).unwrap_or_default().details;
    let details = details.iter().map(|detail| {
        let kind = detail.type_url.rsplit('/').next().unwrap_or_default();
        let value = STANDARD_NO_PAD.encode(&detail.value);
        match pb::ErrorInfo::decode(detail.value.as_slice()) {
            Ok(pb::ErrorInfo { reason, domain, metadata }) if kind == "google.rpc.ErrorInfo" => {
                let debug = json!({ "reason": reason, "domain": domain, "metadata": metadata });
                json!({ "type": kind, "value": value, "debug": debug })
            }
            _ => json!({ "type": kind, "value": value }),
        }
    });
    ErrorJson { code: name_and_http_status(status.code()).0, message: status.message(), details: details.collect() }
}

/// The HTTP status for a code.
pub(crate) fn http_status(code: Code) -> StatusCode {
    name_and_http_status(code).1
}

/// The protocol's name and HTTP status for a code.
fn name_and_http_status(code: Code) -> (&'static str, StatusCode) {
    match code {
        Code::Cancelled => ("canceled", StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST)),
        Code::Ok | Code::Unknown => ("unknown", StatusCode::INTERNAL_SERVER_ERROR),
        Code::InvalidArgument => ("invalid_argument", StatusCode::BAD_REQUEST),
        Code::DeadlineExceeded => ("deadline_exceeded", StatusCode::GATEWAY_TIMEOUT),
        Code::NotFound => ("not_found", StatusCode::NOT_FOUND),
        Code::AlreadyExists => ("already_exists", StatusCode::CONFLICT),
        Code::PermissionDenied => ("permission_denied", StatusCode::FORBIDDEN),
        Code::ResourceExhausted => ("resource_exhausted", StatusCode::TOO_MANY_REQUESTS),
        Code::FailedPrecondition => ("failed_precondition", StatusCode::BAD_REQUEST),
        Code::Aborted => ("aborted", StatusCode::CONFLICT),
        Code::OutOfRange => ("out_of_range", StatusCode::BAD_REQUEST),
        Code::Unimplemented => ("unimplemented", StatusCode::NOT_IMPLEMENTED),
        Code::Internal => ("internal", StatusCode::INTERNAL_SERVER_ERROR),
        Code::Unavailable => ("unavailable", StatusCode::SERVICE_UNAVAILABLE),
        Code::DataLoss => ("data_loss", StatusCode::INTERNAL_SERVER_ERROR),
        Code::Unauthenticated => ("unauthenticated", StatusCode::UNAUTHORIZED),
    }
}
