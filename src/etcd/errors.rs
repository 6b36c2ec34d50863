//! etcd's errors. Clients compare their codes and texts, so both are exactly etcd's.
//!
//! Inside a node such an error is an [`Error::Refused`] with its text, which survives forwarding. [`status`] builds the response.

use meshstore_api::{
    Error,
    error::Cause,
    model::{Principal, kind},
};
use tonic::{Code, Status};

/// An error of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdError {
    code: Code,
    text: &'static str,
}

macro_rules! known {
    ($($name:ident $code:ident $text:literal)*) => {
        $(#[doc = $text] pub const $name: EtcdError = EtcdError { code: Code::$code, text: $text };)*
        const ALL: &[EtcdError] = &[$($name),*];
    };
}

known! {
    EMPTY_KEY InvalidArgument "etcdserver: key is not provided"
    KEY_NOT_FOUND InvalidArgument "etcdserver: key not found"
    VALUE_PROVIDED InvalidArgument "etcdserver: value is provided"
    LEASE_PROVIDED InvalidArgument "etcdserver: lease is provided"
    TOO_MANY_OPERATIONS InvalidArgument "etcdserver: too many operations in txn request"
    DUPLICATE_KEY InvalidArgument "etcdserver: duplicate key given in txn request"
    INVALID_SORT InvalidArgument "etcdserver: invalid sort option"
    TOO_LARGE InvalidArgument "etcdserver: request is too large"
    COMPACTED OutOfRange "etcdserver: mvcc: required revision has been compacted"
    FUTURE_REVISION OutOfRange "etcdserver: mvcc: required revision is a future revision"
    NO_SPACE ResourceExhausted "etcdserver: mvcc: database space exceeded"
    TOO_MANY_REQUESTS ResourceExhausted "etcdserver: too many requests"
    LEASE_NOT_FOUND NotFound "etcdserver: requested lease not found"
    LEASE_EXISTS FailedPrecondition "etcdserver: lease already exists"
    TTL_TOO_LARGE OutOfRange "etcdserver: too large lease TTL"
    MEMBER_NOT_FOUND NotFound "etcdserver: member not found"
    BAD_MEMBER_URLS InvalidArgument "etcdserver: given member URLs are invalid"
    PEER_URLS_EXIST FailedPrecondition "etcdserver: Peer URLs already exists"
    NOT_A_LEARNER FailedPrecondition "etcdserver: can only promote a learner member"
    LEARNER_NOT_READY FailedPrecondition "etcdserver: can only promote a learner member which is in sync with leader"
    BAD_TRANSFEREE FailedPrecondition "etcdserver: bad leader transferee"
    AUTH_NOT_ENABLED FailedPrecondition "etcdserver: authentication is not enabled"
    AUTH_FAILED InvalidArgument "etcdserver: authentication failed, invalid user ID or password"
    USER_EMPTY InvalidArgument "etcdserver: user name is empty"
    USER_EXISTS FailedPrecondition "etcdserver: user name already exists"
    USER_NOT_FOUND FailedPrecondition "etcdserver: user name not found"
    NO_ROOT_USER FailedPrecondition "etcdserver: root user does not exist"
    NO_ROOT_ROLE FailedPrecondition "etcdserver: root user does not have root role"
    ROLE_EMPTY InvalidArgument "etcdserver: role name is empty"
    ROLE_EXISTS FailedPrecondition "etcdserver: role name already exists"
    ROLE_NOT_FOUND FailedPrecondition "etcdserver: role name not found"
    ROLE_NOT_GRANTED FailedPrecondition "etcdserver: role is not granted to the user"
    PERMISSION_NOT_GIVEN InvalidArgument "etcdserver: permission not given"
    PERMISSION_NOT_GRANTED FailedPrecondition "etcdserver: permission is not granted to the role"
    INVALID_AUTH_MANAGEMENT InvalidArgument "etcdserver: invalid auth management"
    INVALID_TOKEN Unauthenticated "etcdserver: invalid auth token"
    PERMISSION_DENIED PermissionDenied "etcdserver: permission denied"
    NO_LEADER Unavailable "etcdserver: no leader"
    STOPPED Unavailable "etcdserver: server stopped"
    TIMED_OUT Unavailable "etcdserver: request timed out"
    NOT_ELECTED Unknown "election: not leader"
    NOBODY_ELECTED Unknown "election: no leader"
    LEADER_KEY_MISSING Unknown "\"leader\" field must be provided"
    SESSION_EXPIRED Unknown "mutex: session is expired"
}

impl EtcdError {
    /// Whether a response is this error.
    pub fn is(self, status: &Status) -> bool {
        status.message() == self.text
    }
}

impl From<EtcdError> for Error {
    fn from(known: EtcdError) -> Self {
        Self::Refused(known.text.into())
    }
}

impl From<EtcdError> for Status {
    fn from(known: EtcdError) -> Self {
        Self::new(known.code, known.text)
    }
}

/// The gRPC status that etcd's clients get for an error. An error that etcd does not have keeps its own text.
pub fn status(error: &Error) -> Status {
    let known = match error {
        Error::Refused(text) => match ALL.iter().find(|known| known.text == text) {
            Some(known) => *known,
            None => return Status::failed_precondition(text),
        },
        Error::NotFound { kind: kind::LEASE, .. } => LEASE_NOT_FOUND,
        Error::AlreadyExists { kind: kind::LEASE, .. } => LEASE_EXISTS,
        Error::NotFound { kind: kind::MEMBER, .. } => MEMBER_NOT_FOUND,
        Error::ViewTooOld { .. } | Error::NoLongerCovered { .. } => COMPACTED,
        Error::ResourceExhausted { cause, .. } if error.is_full() || *cause == Cause::DiskFull => NO_SPACE,
        Error::ResourceExhausted { .. } | Error::Conflict(_) => TOO_MANY_REQUESTS,
        // Clients end their watches and locks on "no leader", but on "server stopped" they try another member.
        Error::Unavailable { cause: Cause::Stopping, .. } => STOPPED,
        Error::Unavailable { .. } | Error::TooStale { .. } => NO_LEADER,
        // The only response by which etcd says that a write may have been applied.
        Error::Unknown(_) | Error::DeadlineExceeded { .. } => TIMED_OUT,
        Error::PermissionDenied(_) => PERMISSION_DENIED,
        Error::Unauthenticated(_) => INVALID_TOKEN,
        other => return Status::new(Status::from(other.clone()).code(), other.to_string()),
    };
    known.into()
}

/// Like [`status`], for an error that may be a denied permission: etcd tells an anonymous caller to log in.
pub fn status_for(error: &Error, caller: &Principal) -> Status {
    match (error, caller) {
        (Error::PermissionDenied(_), Principal::Anonymous) => USER_EMPTY.into(),
        _ => status(error),
    }
}
