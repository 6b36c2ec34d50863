//! How a command fails: message, hint, exit code.

use std::{
    fmt,
    io::{self, Write},
    process::ExitCode,
};

use meshstore_api::{
    Error,
    error::{Cause, Fault},
    model::{kind, text::visible},
};
use meshstore_platform::config;
use serde_json::json;

/// Failed, or the outcome is unknown.
const FAILED: u8 = 1;
/// Wrong usage, or an invalid argument.
pub(super) const USAGE: u8 = 2;
pub(super) const NOT_FOUND: u8 = 3;
const UNAVAILABLE: u8 = 4;
pub(super) const CONFLICT: u8 = 5;

/// Why a command failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// An error from the client or the cluster.
    Api(Error),
    /// An API error with a message that adds context, such as a file name or the work done before it.
    WithMessage { error: Error, message: String },
    /// A wrong command line or configuration.
    Usage(String),
    /// Any other failure; exit code 1.
    Failed(String),
    /// Fewer nodes responded than were needed.
    Unavailable(String),
    /// A condition did not hold, or the operation succeeded only in part.
    Unmet(String),
    /// Exit with this code and no message: the result is printed already, or the code is that of a signal or a child process.
    Exit(u8),
    /// Standard output was closed.
    OutputClosed,
}

impl Failure {
    pub(super) fn usage(message: impl Into<String>) -> Self {
        Self::Usage(message.into())
    }

    /// Prefixes the message with the file that caused the failure; `-` is standard input.
    pub(super) fn in_file(self, path: &str) -> Self {
        let name = crate::input::name(path);
        match self {
            Self::Usage(message) => Self::Usage(format!("{name}: {message}")),
            Self::Unmet(message) => Self::Unmet(format!("{name}: {message}")),
            Self::WithMessage { message, error } => Self::WithMessage { message: format!("{name}: {message}"), error },
            Self::Api(error @ Error::InvalidArgument { .. }) => {
                Self::WithMessage { message: format!("{name}: {error}"), error }
            }
            other => other,
        }
    }

    /// Appends `done`, a description of the work completed before the failure.
    pub(super) fn after(self, done: &str) -> Self {
        let append = |message: &dyn fmt::Display| format!("{message}; {done}");
        match self {
            Self::Api(error) => Self::WithMessage { message: append(&error), error },
            Self::WithMessage { message, error } => Self::WithMessage { message: append(&message), error },
            Self::Usage(message) => Self::Usage(append(&message)),
            Self::Failed(message) => Self::Failed(append(&message)),
            other => other,
        }
    }

    /// The exit code, and the value of `kind` in the JSON error.
    fn kind(&self) -> (u8, &'static str) {
        match self {
            Self::OutputClosed => (0, "output_closed"),
            Self::Exit(code) => (*code, "said"),
            Self::Usage(_) => (USAGE, "usage"),
            Self::Failed(_) => (FAILED, "failed"),
            Self::Unavailable(_) => (UNAVAILABLE, "unavailable"),
            Self::Unmet(_) => (CONFLICT, "unmet"),
            Self::Api(error) | Self::WithMessage { error, .. } => match error {
                Error::InvalidArgument { .. } => (USAGE, "invalid_argument"),
                Error::NotFound { .. } => (NOT_FOUND, "not_found"),
                Error::AlreadyExists { .. } => (CONFLICT, "already_exists"),
                Error::Refused(_) => (CONFLICT, "refused"),
                Error::Conflict(_) => (CONFLICT, "conflict"),
                Error::ConditionFailed(_) => (CONFLICT, "condition_failed"),
                Error::Fenced { .. } => (CONFLICT, "fenced"),
                Error::TransactionAborted(_) => (CONFLICT, "transaction_aborted"),
                Error::PermissionDenied(_) => (CONFLICT, "permission_denied"),
                Error::Unauthenticated(_) => (CONFLICT, "unauthenticated"),
                Error::ViewTooOld { .. } => (CONFLICT, "view_too_old"),
                Error::NoLongerCovered { .. } => (CONFLICT, "no_longer_covered"),
                Error::TooStale { .. } => (UNAVAILABLE, "too_stale"),
                Error::Unavailable { .. } => (UNAVAILABLE, "unavailable"),
                Error::ResourceExhausted { .. } => (UNAVAILABLE, "too_busy"),
                Error::DeadlineExceeded { may_have_applied: false, .. } => (UNAVAILABLE, "deadline_exceeded"),
                Error::DeadlineExceeded { .. } => (FAILED, "deadline_exceeded"),
                Error::SessionExpired { .. } => (FAILED, "session_expired"),
                Error::Unknown(_) => (FAILED, "unknown_outcome"),
                Error::Unexpected(_) => (FAILED, "unexpected"),
            },
        }
    }

    /// What the user can do next.
    fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Api(error) if error.may_have_applied() && !matches!(error, Error::Unexpected(_)) => {
                Some("the change may or may not have been made: read it back before you try again")
            }
            Self::Api(Error::DeadlineExceeded { cause: Cause::LockHeld, .. }) => Some("wait longer with --wait"),
            Self::Api(Error::Unavailable { .. } | Error::DeadlineExceeded { .. }) => {
                Some("`meshstore status` shows which nodes respond; --endpoints names the nodes to contact")
            }
            Self::Api(Error::Unauthenticated(_)) => Some(
                "identify yourself with --token-file, or with --cert and --key; --ca names the cluster's CA certificate",
            ),
            Self::Api(Error::Fenced { lock, .. }) if meshstore_api::model::presence::fenced_node(lock).is_some() => {
                Some("stop the work of this node: another process may be present as it now")
            }
            Self::Api(Error::Fenced { .. }) => {
                Some("stop the work that needs this lock: another process may hold it now")
            }
            Self::Api(Error::NotFound { kind: kind::CLAIM, .. }) => {
                Some("the claim has run out or was settled, or the message is gone; receive the next message")
            }
            Self::Api(Error::TooStale { .. }) => {
                Some("allow older data with --read stale:AGE, or use --read linearizable")
            }
            Self::Api(Error::NoLongerCovered { .. }) => {
                Some("begin with the current content (--current), or after a later revision (--after)")
            }
            Self::Api(Error::ViewTooOld { .. }) => {
                Some("begin the list again, without --cursor; for --at, see `meshstore history show`")
            }
            _ => None,
        }
    }

    /// Prints the failure to standard error, and returns the exit code.
    pub(super) fn report(&self, json: bool) -> ExitCode {
        let (code, kind) = self.kind();
        if matches!(self, Self::OutputClosed | Self::Exit(_)) {
            return ExitCode::from(code);
        }
        let mut stderr = io::stderr().lock();
        // If standard error cannot be written, the exit code still reports the failure.
        let _ = if json {
            let call_error = match self {
                Self::Api(error) | Self::WithMessage { error, .. } => Some(error),
                _ => None,
            };
            let mut fields = json!({
                "kind": kind, "message": self.to_string(), "hint": self.hint(),
                "may_have_applied": call_error.is_some_and(Error::may_have_applied), "exit_code": code,
            });
            if let Some((fields, cause)) = fields.as_object_mut().zip(call_error.and_then(|error| error.cause().name()))
            {
                fields.insert("cause".into(), cause.into());
            }
            let error = json!({ "error": fields });
            writeln!(stderr, "{error}")
        } else {
            let hint = self.hint().map(|hint| format!("\nhint: {hint}")).unwrap_or_default();
            writeln!(stderr, "error: {self}{hint}")
        };
        ExitCode::from(code)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Api(error) => f.write_str(&visible(&error.to_string())),
            Self::Usage(message) => f.write_str(&visible(message.trim_end().trim_start_matches("error: "))),
            Self::WithMessage { message, .. }
            | Self::Failed(message)
            | Self::Unavailable(message)
            | Self::Unmet(message) => f.write_str(&visible(message)),
            Self::OutputClosed => f.write_str("standard output is closed"),
            Self::Exit(_) => Ok(()),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Api(error)
    }
}

impl From<config::Invalid> for Failure {
    fn from(invalid: config::Invalid) -> Self {
        Self::Usage(invalid.to_string())
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Failed(fault.to_string())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => Self::Failed(error.to_string()),
        }
    }
}
