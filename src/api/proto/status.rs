//! Conversions between [`Error`] and gRPC statuses.
//!
//! Every status made by a node has a `google.rpc.ErrorInfo` with the domain `meshstore`. Its `reason` names the variant, and its
//! metadata holds the fields, among them the `cause`. Standard details for generic tools are added (`BadRequest`, `ResourceInfo`,
//! `RetryInfo`). A status without that `ErrorInfo` comes from the transport, a proxy or the gRPC library, which cannot know whether the
//! call was executed. It becomes [`Error::Unknown`], unless its code leaves no doubt.
//!
//! Texts are shortened, so that a status always fits into the 8 KiB of headers that common clients accept.

use std::{collections::HashMap, error::Error as _, time::Duration};

use serde_json::value::RawValue;
use tonic::{Code, ConnectError, Status};
use tonic_types::{ErrorDetails, ErrorInfo, StatusExt};

use crate::{
    Error,
    error::Cause,
    model::{duplicate::Duplicate, kind, text::shortened},
};

/// The `ErrorInfo` domain of all statuses that nodes make.
pub const DOMAIN: &str = "meshstore";
/// The `field` of the `InvalidArgument` error for a node whose certificate is not signed by the given CA. Other nodes
/// may still work during a certificate rotation.
pub const CA: &str = "ca";
/// The `field` of the `InvalidArgument` error for an address that does not accept this kind of connection or call.
/// Another address may work.
pub const ENDPOINT: &str = "endpoint";
/// The advice for a client that has connected to the wrong port of a node.
const CALL_CLIENT_ADDRESS: &str = "call the node's client address (by default port 7401 of node 1)";
/// The `Unavailable` reason for a call that the node does not implement.
const UNKNOWN_CALL: &str = "the node does not know this call: it runs an older meshstore (upgrade the nodes before \
                            the clients), or is not a meshstore node";
/// The retry delay if an overloaded server specifies none, in milliseconds.
const RETRY_AFTER_MS: u64 = 100;
/// Longest status message, in bytes.
const MESSAGE_BYTES: usize = 512;
/// Longest text in a detail, in bytes. `NotFound` names a key with its namespace, which must fit.
const DETAIL_BYTES: usize = 1_536;
const _: () = assert!(DETAIL_BYTES >= crate::limits::KEY_BYTES + crate::limits::ID_BYTES + 64);
const _: () = assert!(DETAIL_BYTES >= crate::model::duplicate::MAX_NAME_BYTES);

mod reason {
    pub(super) const INVALID_ARGUMENT: &str = "INVALID_ARGUMENT";
    pub(super) const NOT_FOUND: &str = "NOT_FOUND";
    pub(super) const ALREADY_EXISTS: &str = "ALREADY_EXISTS";
    pub(super) const REFUSED: &str = "REFUSED";
    pub(super) const CONFLICT: &str = "CONFLICT";
    pub(super) const CONDITION_FAILED: &str = "CONDITION_FAILED";
    pub(super) const FENCED: &str = "FENCED";
    pub(super) const SESSION_EXPIRED: &str = "SESSION_EXPIRED";
    pub(super) const VIEW_TOO_OLD: &str = "VIEW_TOO_OLD";
    pub(super) const NO_LONGER_COVERED: &str = "NO_LONGER_COVERED";
    pub(super) const TOO_STALE: &str = "TOO_STALE";
    pub(super) const NOT_APPLIED: &str = "NOT_APPLIED";
    pub(super) const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";
    pub(super) const DEADLINE_EXCEEDED: &str = "DEADLINE_EXCEEDED";
    pub(super) const TOO_BUSY: &str = "TOO_BUSY";
    pub(super) const PERMISSION_DENIED: &str = "PERMISSION_DENIED";
    pub(super) const UNAUTHENTICATED: &str = "UNAUTHENTICATED";
    pub(super) const TRANSACTION_ABORTED: &str = "TRANSACTION_ABORTED";
    pub(super) const UNEXPECTED: &str = "UNEXPECTED";
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        status_from_error(&error)
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        error_from_status(&status)
    }
}

/// Converts an error to a status.
pub fn status_from_error(error: &Error) -> Status {
    let (code, reason, mut fields) = code_reason_and_fields(error);
    fields.extend(error.cause().name().map(|name| ("cause", name.into())));
    let metadata: HashMap<_, _> =
        fields.into_iter().map(|(name, text)| (name.into(), shortened(&text, DETAIL_BYTES))).collect();
    let mut details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    match error {
        Error::InvalidArgument { field, rule, .. } => {
            details.add_bad_request_violation(shortened(field, DETAIL_BYTES), shortened(rule, DETAIL_BYTES));
        }
        Error::NotFound { kind, name } | Error::AlreadyExists { kind, name, .. } => {
            details.set_resource_info(*kind, shortened(name, DETAIL_BYTES), "", "");
        }
        Error::ResourceExhausted { retry_after_ms, .. } => {
            details.set_retry_info(Some(Duration::from_millis(*retry_after_ms)));
        }
        _ => {}
    }
    Status::with_error_details(code, shortened(&error.to_string(), MESSAGE_BYTES), details)
}

/// The status for a call that the node does not know. Its details tell it from the `UNIMPLEMENTED` of a proxy.
pub fn unknown_call(path: &str) -> Status {
    let text = format!("unknown method {path}");
    let status = status_from_error(&Error::unavailable(Cause::UnknownCall, format!("{UNKNOWN_CALL} ({text})")));
    Status::with_details(Code::Unimplemented, shortened(&text, MESSAGE_BYTES), status.details().to_vec().into())
}

/// The code, the reason, and the fields that no standard detail holds exactly.
fn code_reason_and_fields(error: &Error) -> (Code, &'static str, Vec<(&'static str, String)>) {
    match error {
        Error::InvalidArgument { value, .. } => {
            (Code::InvalidArgument, reason::INVALID_ARGUMENT, vec![("value", value.clone())])
        }
        Error::NotFound { .. } => (Code::NotFound, reason::NOT_FOUND, vec![]),
        Error::AlreadyExists { .. } => {
            (Code::AlreadyExists, reason::ALREADY_EXISTS, error.duplicate().map(duplicate_fields).unwrap_or_default())
        }
        Error::Refused(message) => (Code::FailedPrecondition, reason::REFUSED, vec![("text", message.clone())]),
        Error::Conflict(subject) => (Code::Aborted, reason::CONFLICT, vec![("text", subject.clone())]),
        Error::ConditionFailed(message) => (Code::Aborted, reason::CONDITION_FAILED, vec![("text", message.clone())]),
        Error::Fenced { lock, token, newest } => {
            let numbers = [("token", token), ("newest", newest)].map(|(name, number)| (name, number.to_string()));
            (Code::FailedPrecondition, reason::FENCED, [("lock", lock.clone())].into_iter().chain(numbers).collect())
        }
        Error::SessionExpired { session } => {
            (Code::FailedPrecondition, reason::SESSION_EXPIRED, vec![("session", session.to_string())])
        }
        Error::ViewTooOld { revision, oldest } => {
            let fields = vec![("revision", revision.to_string()), ("oldest", oldest.to_string())];
            (Code::OutOfRange, reason::VIEW_TOO_OLD, fields)
        }
        Error::NoLongerCovered { revision, oldest } => {
            let fields = vec![("revision", revision.to_string()), ("oldest", oldest.to_string())];
            (Code::OutOfRange, reason::NO_LONGER_COVERED, fields)
        }
        Error::TooStale { age_ms, max_age_ms } => {
            let fields = vec![("age_ms", age_ms.to_string()), ("max_age_ms", max_age_ms.to_string())];
            (Code::FailedPrecondition, reason::TOO_STALE, fields)
        }
        Error::Unavailable { reason, leader, .. } => {
            let mut fields = vec![("text", reason.clone())];
            fields.extend(leader.iter().map(|leader| ("leader", leader.clone())));
            (Code::Unavailable, reason::NOT_APPLIED, fields)
        }
        Error::Unknown(message) => (Code::Unknown, reason::OUTCOME_UNKNOWN, vec![("text", message.clone())]),
        Error::DeadlineExceeded { deadline_ms, waiting_for, may_have_applied, .. } => {
            let fields = vec![
                ("deadline_ms", deadline_ms.to_string()),
                ("waiting_for", waiting_for.clone()),
                ("may_have_applied", may_have_applied.to_string()),
            ];
            (Code::DeadlineExceeded, reason::DEADLINE_EXCEEDED, fields)
        }
        Error::ResourceExhausted { reason, retry_after_ms, .. } => {
            let fields = vec![("text", reason.clone()), ("retry_after_ms", retry_after_ms.to_string())];
            (Code::ResourceExhausted, reason::TOO_BUSY, fields)
        }
        Error::PermissionDenied(message) => {
            (Code::PermissionDenied, reason::PERMISSION_DENIED, vec![("text", message.clone())])
        }
        Error::Unauthenticated(message) => {
            (Code::Unauthenticated, reason::UNAUTHENTICATED, vec![("text", message.clone())])
        }
        Error::TransactionAborted(message) => {
            (Code::Aborted, reason::TRANSACTION_ABORTED, vec![("text", message.clone())])
        }
        Error::Unexpected(message) => (Code::Internal, reason::UNEXPECTED, vec![("text", message.clone())]),
    }
}

fn duplicate_fields(Duplicate { collection, fields, values }: Duplicate) -> Vec<(&'static str, String)> {
    let mut entries = vec![("collection", collection), ("fields", serde_json::Value::from(fields).to_string())];
    if !values.is_empty() {
        entries.push(("values", format!("[{}]", values.join(","))));
    }
    // Omits lists that are too long, since a truncated list would not be valid JSON.
    entries.retain(|(_, text)| text.len() <= DETAIL_BYTES);
    entries
}

/// Decodes what [`duplicate_fields`] encodes.
fn duplicate_of(info: &ErrorInfo) -> Option<Duplicate> {
    let collection = info.metadata.get("collection")?.clone();
    let fields = serde_json::from_str(info.metadata.get("fields")?).ok()?;
    let values: Vec<&RawValue> = match info.metadata.get("values") {
        Some(values) => serde_json::from_str(values).ok()?,
        None => Vec::new(),
    };
    Some(Duplicate { collection, fields, values: values.iter().map(ToString::to_string).collect() })
}

/// Converts a status to an error.
pub fn error_from_status(status: &Status) -> Error {
    let details = status.get_error_details();
    let info = details.error_info().filter(|info| info.domain == DOMAIN);
    let from_node = info.and_then(|info| from_details(info, &details));
    from_node.unwrap_or_else(|| from_transport(status))
}

/// Whether an error concerns the address that was called and not the call. Retrying there cannot help, but another address may
/// work.
pub fn is_endpoint_error(error: &Error) -> bool {
    matches!(error, Error::InvalidArgument { field, .. } if [CA, ENDPOINT].contains(&field.as_str()))
}

/// The error for a client that connects in plain text to a node that requires TLS.
pub fn speaks_tls() -> Error {
    Error::invalid(ENDPOINT, "", "the node speaks TLS: pass the cluster's CA certificate (--ca)")
}

/// The error for a client that calls a node's peer address.
pub fn at_peer_address() -> Error {
    Error::invalid(
        ENDPOINT,
        "",
        format!("this is a node's peer address, which is only for other nodes: {CALL_CLIENT_ADDRESS}"),
    )
}

/// The error for a gRPC call at a node's HTTP address.
pub fn at_http_address() -> Error {
    let rule = "this is a node's HTTP address, for the console, health and metrics: clients call its client address, and nodes its \
                peer address (by default ports 7401 and 7501 of node 1)";
    Error::invalid(ENDPOINT, "", rule)
}

/// Decodes the details that [`status_from_error`] encodes; `None` if they have an unknown form, perhaps from a newer
/// version.
fn from_details(info: &ErrorInfo, details: &ErrorDetails) -> Option<Error> {
    let text = |name: &str| info.metadata.get(name).cloned();
    let number = |name: &str| info.metadata.get(name).and_then(|number| number.parse::<u64>().ok());
    let cause = info.metadata.get("cause").map_or(Cause::Other, |name| Cause::from_name(name));
    Some(match info.reason.as_str() {
        reason::INVALID_ARGUMENT => {
            let violation = details.bad_request()?.field_violations.first()?;
            let field = violation.field.clone();
            let rule = violation.description.clone();
            Error::InvalidArgument { field, value: text("value")?, rule }
        }
        reason::NOT_FOUND => {
            let resource = details.resource_info()?;
            Error::NotFound { kind: kind::known(&resource.resource_type), name: resource.resource_name.clone() }
        }
        reason::ALREADY_EXISTS => {
            let resource = details.resource_info()?;
            Error::AlreadyExists {
                kind: kind::known(&resource.resource_type),
                name: resource.resource_name.clone(),
                duplicate: duplicate_of(info).map(Box::new),
            }
        }
        reason::REFUSED => Error::Refused(text("text")?),
        reason::CONFLICT => Error::Conflict(text("text")?),
        reason::TRANSACTION_ABORTED => Error::TransactionAborted(text("text")?),
        reason::CONDITION_FAILED => Error::ConditionFailed(text("text")?),
        reason::FENCED => Error::Fenced { lock: text("lock")?, token: number("token")?, newest: number("newest")? },
        reason::SESSION_EXPIRED => Error::SessionExpired { session: number("session")? },
        reason::VIEW_TOO_OLD => Error::ViewTooOld { revision: number("revision")?, oldest: number("oldest")? },
        reason::NO_LONGER_COVERED => {
            Error::NoLongerCovered { revision: number("revision")?, oldest: number("oldest")? }
        }
        reason::TOO_STALE => Error::TooStale { age_ms: number("age_ms")?, max_age_ms: number("max_age_ms")? },
        reason::NOT_APPLIED => Error::Unavailable { cause, reason: text("text")?, leader: text("leader") },
        reason::OUTCOME_UNKNOWN => Error::Unknown(text("text")?),
        reason::DEADLINE_EXCEEDED => Error::DeadlineExceeded {
            cause,
            deadline_ms: number("deadline_ms")?,
            waiting_for: text("waiting_for")?,
            // Anything but an explicit "false" leaves the outcome unknown.
            may_have_applied: text("may_have_applied")? != "false",
        },
        reason::TOO_BUSY => {
            Error::ResourceExhausted { cause, reason: text("text")?, retry_after_ms: number("retry_after_ms")? }
        }
        reason::PERMISSION_DENIED => Error::PermissionDenied(text("text")?),
        reason::UNAUTHENTICATED => Error::Unauthenticated(text("text")?),
        reason::UNEXPECTED => Error::Unexpected(text("text")?),
        _ => return None,
    })
}

/// Interprets a status that was not made by a node.
fn from_transport(status: &Status) -> Error {
    let diagnose = if never_connected(status) { from_handshake } else { from_lost_connection };
    if let Some(error) = sources(status).find_map(diagnose) {
        return error;
    }
    let text = format!("{:?}: {}", status.code(), status.message());
    // A status without a source came over the wire, so a server or proxy is running.
    let sent_by_server = status.source().is_none();
    match status.code() {
        // Without a connection the call was never sent. Only then is it certain that nothing happened.
        Code::Unavailable if never_connected(status) => Error::unavailable(Cause::Unreachable, text),
        // Load shedding and size limits come before the handlers, so nothing was executed.
        Code::ResourceExhausted if sent_by_server => {
            Error::ResourceExhausted { cause: Cause::Overloaded, reason: text, retry_after_ms: RETRY_AFTER_MS }
        }
        Code::InvalidArgument | Code::OutOfRange if sent_by_server => Error::invalid("request", "", text),
        Code::PermissionDenied if sent_by_server => Error::PermissionDenied(text),
        Code::Unauthenticated if sent_by_server => Error::Unauthenticated(text),
        // Another node may know the call, for example during a rolling upgrade, or if this endpoint is not a node.
        Code::Unimplemented => Error::unavailable(Cause::UnknownCall, UNKNOWN_CALL),
        _ => Error::Unknown(text),
    }
}

/// Maps a TLS handshake failure to an error; `None` if it is not a recognised one.
fn from_handshake(error: &(dyn std::error::Error + 'static)) -> Option<Error> {
    use rustls::{CertificateError as Certificate, Error as Tls};
    // `source` skips the inner error of an `io::Error`.
    let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    let tls = error.downcast_ref::<Tls>().or_else(|| inner?.downcast_ref());
    let unavailable = |reason: String| Some(Error::unavailable(Cause::Unreachable, reason));
    match tls {
        Some(Tls::InvalidCertificate(Certificate::Expired | Certificate::ExpiredContext { .. })) => {
            unavailable("the node's certificate has expired".into())
        }
        Some(Tls::InvalidCertificate(Certificate::UnknownIssuer | Certificate::BadSignature)) => {
            let rule = "must be that of the cluster: the node's certificate is not signed by the given CA (--ca)";
            Some(Error::invalid(CA, "", rule))
        }
        Some(Tls::InvalidCertificate(Certificate::NotValidForName)) => Some(host_mismatch(&[])),
        Some(Tls::InvalidCertificate(Certificate::NotValidForNameContext { presented, .. })) => {
            Some(host_mismatch(presented))
        }
        // From the client's own check of the SPIFFE ID.
        Some(Tls::InvalidCertificate(Certificate::Other(other))) if other.0.is::<Error>() => {
            other.0.downcast_ref().cloned()
        }
        Some(Tls::InvalidCertificate(error)) => unavailable(format!("the node's certificate cannot be used: {error}")),
        Some(Tls::InvalidMessage(_)) => {
            let rule = format!(
                "the node does not speak TLS: leave out --ca. If it does have TLS, this is its HTTP address: {CALL_CLIENT_ADDRESS}"
            );
            Some(Error::invalid(ENDPOINT, "", rule))
        }
        // Of a node's listeners, only the HTTP listener does not offer HTTP/2.
        Some(Tls::AlertReceived(rustls::AlertDescription::NoApplicationProtocol)) => Some(at_http_address()),
        _ => None,
    }
}

/// The error for a certificate that is valid only for other hosts: those in `presented`, as rustls formats them.
fn host_mismatch(presented: &[String]) -> Error {
    let host = |name: &String| {
        let host = name.strip_prefix("DnsName(\"").and_then(|rest| rest.strip_suffix("\")"));
        host.or_else(|| name.strip_prefix("IpAddress(")?.strip_suffix(')')).map(ToOwned::to_owned)
    };
    let hosts: Vec<String> = presented.iter().filter_map(host).collect();
    let hosts = if hosts.is_empty() { "no host".to_owned() } else { hosts.join(", ") };
    let alternative = match presented.iter().any(|name| name.contains("spiffe://")) {
        true => "name its SPIFFE ID (--server-id)",
        false => "give it a certificate that also has this name",
    };
    let rule = format!(
        "the node's certificate is not for the host that was called, but for {hosts}: call the node by a name in its \
         certificate, or {alternative}"
    );
    Error::invalid(ENDPOINT, "", rule)
}

/// Works out why a node closed a connection before it read a call. The h2 crate exposes the reason only as error text.
///
/// In TLS 1.3 the client completes its part of the handshake before the node has checked its certificate, so the connection seems
/// to be established. A node also closes the connection on plain text.
fn from_lost_connection(error: &(dyn std::error::Error + 'static)) -> Option<Error> {
    if error.source().is_some() {
        return None;
    }
    let text = format!("{error:?}");
    // A node rejects plain text this way at its peer address.
    if text.contains("INADEQUATE_SECURITY") {
        return Some(speaks_tls());
    }
    // To h2 an HTTP/1 response is a frame that is too long. A damaged frame looks the same, so the outcome stays unknown.
    if text.contains("FRAME_SIZE_ERROR") {
        let advice = format!("if this is a node's HTTP address, {CALL_CLIENT_ADDRESS}");
        return Some(Error::Unknown(format!("the response is not HTTP/2; {advice}")));
    }
    let (_, alert) = text.split_once("received fatal alert: ")?;
    let alert = alert.split(|char: char| !char.is_alphanumeric()).next()?;
    // The client address never requires a certificate.
    if alert == "CertificateRequired" {
        let rule = format!("this address demands a certificate, as a node's peer address does: {CALL_CLIENT_ADDRESS}");
        return Some(Error::invalid(ENDPOINT, "", rule));
    }
    // Only alerts of the handshake count. Others may occur during a call.
    let is_certificate_alert = ["AccessDenied", "UnknownCA", "UnsupportedCertificate"].contains(&alert);
    let rejects_certificate = is_certificate_alert || alert.starts_with("Certificate") || alert == "BadCertificate";
    rejects_certificate.then(|| Error::Unauthenticated(format!("the node refuses the client's certificate: {alert}")))
}

fn sources(status: &Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(status.source(), |error| (**error).source())
}

fn never_connected(status: &Status) -> bool {
    sources(status).any(|error| error.is::<ConnectError>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_of_each() -> Vec<Error> {
        vec![
            Error::invalid("key", "a\tb", "must not be empty"),
            Error::NotFound { kind: "node state", name: "é\n\"x".into() },
            Error::NotFound { kind: "state", name: "k".repeat(crate::limits::KEY_BYTES) },
            Error::already_exists("namespace", "users"),
            Error::Refused("the scope is full".into()),
            Error::Conflict("key a".into()),
            Error::ConditionFailed("key a has version 2".into()),
            Error::Fenced { lock: "build".into(), token: 7, newest: 0 },
            Error::SessionExpired { session: u64::MAX },
            Error::ViewTooOld { revision: 3, oldest: 9 },
            Error::NoLongerCovered { revision: 3, oldest: 9 },
            Error::TooStale { age_ms: u64::MAX, max_age_ms: 5 },
            Error::unavailable(Cause::NoLeader, "no leader"),
            Error::Unavailable {
                cause: Cause::NotLeader,
                reason: "not the leader".into(),
                leader: Some("127.0.0.1:7001".into()),
            },
            Error::Unknown("lost leadership".into()),
            Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: 10,
                waiting_for: "apply".into(),
                may_have_applied: true,
            },
            Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: 10,
                waiting_for: "a leader".into(),
                may_have_applied: false,
            },
            Error::ResourceExhausted { cause: Cause::Overloaded, reason: "queue".into(), retry_after_ms: u64::MAX },
            Error::PermissionDenied("no".into()),
            Error::Unauthenticated("no token".into()),
            Error::TransactionAborted("key a was changed by others".into()),
            Error::Unexpected("what".into()),
        ]
    }

    #[test]
    fn every_error_survives_the_wire() {
        for error in one_of_each() {
            let mut headers = tonic::codegen::http::HeaderMap::new();
            status_from_error(&error).add_header(&mut headers).unwrap();
            let status = Status::from_header_map(&headers).unwrap();
            assert_eq!(error_from_status(&status), error);
        }
    }

    #[test]
    fn the_codes_are_the_documented_ones() {
        use Code::*;
        let codes: Vec<Code> = one_of_each().iter().map(|error| status_from_error(error).code()).collect();
        let expected = [
            InvalidArgument,
            NotFound,
            NotFound,
            AlreadyExists,
            FailedPrecondition,
            Aborted,
            Aborted,
            FailedPrecondition,
            FailedPrecondition,
            OutOfRange,
            OutOfRange,
            FailedPrecondition,
            Unavailable,
            Unavailable,
            Unknown,
            DeadlineExceeded,
            DeadlineExceeded,
            ResourceExhausted,
            PermissionDenied,
            Unauthenticated,
            Aborted,
            Internal,
        ];
        assert_eq!(codes, expected);
    }

    #[test]
    fn an_unimplemented_call_can_be_retried_on_another_node() {
        let error = error_from_status(&Status::unimplemented(""));
        assert!(error.cause() == Cause::UnknownCall && error.is_retryable(), "{error}");
        assert!(!error.may_have_applied());
        let status = unknown_call("/a.B/C");
        assert_eq!((status.code(), error_from_status(&status).cause()), (Code::Unimplemented, Cause::UnknownCall));
    }

    #[test]
    fn the_standard_grpc_details_match_the_error() {
        let status = status_from_error(&Error::invalid("key", "", "must not be empty"));
        let violation = status.get_details_bad_request().unwrap().field_violations.remove(0);
        assert_eq!((violation.field.as_str(), violation.description.as_str()), ("key", "must not be empty"));
        let status = status_from_error(&Error::NotFound { kind: "route", name: "a".into() });
        let resource = status.get_details_resource_info().unwrap();
        assert_eq!((resource.resource_type.as_str(), resource.resource_name.as_str()), ("route", "a"));
        let status = status_from_error(&Error::ResourceExhausted {
            cause: Cause::Overloaded,
            reason: "q".into(),
            retry_after_ms: 250,
        });
        assert_eq!(status.get_details_retry_info().unwrap().retry_delay, Some(Duration::from_millis(250)));
    }

    #[test]
    fn a_long_message_is_truncated_to_keep_the_headers_small() {
        let long = "ü\u{7}".repeat(50_000);
        for error in [Error::Refused(long.clone()), Error::invalid(&long, &long, &long)] {
            let mut headers = tonic::codegen::http::HeaderMap::new();
            status_from_error(&error).add_header(&mut headers).unwrap();
            let size: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
            assert!(size < 8 << 10, "{size} bytes of headers");
        }
    }

    #[test]
    fn a_host_mismatch_lists_the_hosts_of_the_certificate() {
        let names = ["DnsName(\"localhost\")", "IpAddress(::1)", "UniformResourceIdentifier(\"meshstore://node/1\")"];
        let error = host_mismatch(&names.map(ToOwned::to_owned));
        assert!(error.to_string().contains("but for localhost, ::1: call"), "{error}");
        assert!(is_endpoint_error(&error) && !error.is_retryable());
        assert!(host_mismatch(&[]).to_string().contains("but for no host"));
    }

    #[test]
    fn an_unknown_resource_kind_falls_back_to_item() {
        let details = {
            let mut details = ErrorDetails::with_error_info("NOT_FOUND", DOMAIN, HashMap::new());
            details.set_resource_info("something of the future", "x", "", "");
            details
        };
        let status = Status::with_error_details(Code::NotFound, "?", details);
        assert_eq!(error_from_status(&status), Error::NotFound { kind: "item", name: "x".into() });
    }

    #[test]
    fn a_transport_error_after_connecting_is_an_unknown_outcome() {
        for code in [Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded, Code::Internal, Code::Unknown] {
            let error = error_from_status(&Status::new(code, "broken pipe"));
            assert!(matches!(error, Error::Unknown(_)), "{code:?}: {error:?}");
            assert!(error.may_have_applied());
        }
        let refused = Status::from_error(Box::new(ConnectError("connection refused".into())));
        assert!(matches!(error_from_status(&refused), Error::Unavailable { .. }));
        let newer = Status::with_error_details(
            Code::Aborted,
            "?",
            ErrorDetails::with_error_info("A_REASON_OF_THE_FUTURE", DOMAIN, HashMap::new()),
        );
        assert!(matches!(error_from_status(&newer), Error::Unknown(_)));
    }
}
