//! Turns the errors of the Rust client into the exceptions of `meshstore.errors`.

use meshstore_api::{Error, model::kind};
use meshstore_client::BatchError;
use pyo3::prelude::*;

/// An error, and the text that Python shows for it.
pub(crate) struct Failure {
    error: Error,
    text: String,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { text: error.to_string(), error }
    }
}

impl From<BatchError> for Failure {
    fn from(batch: BatchError) -> Self {
        Self { text: batch.to_string(), error: batch.error }
    }
}

impl From<Failure> for PyErr {
    fn from(Failure { error, text }: Failure) -> Self {
        new_exception(exception_class(&error), &text, |exception| describe(&error, exception))
    }
}

/// Sets the attributes that hold the details of an error.
fn describe(error: &Error, exception: &Bound<'_, PyAny>) -> PyResult<()> {
    if let Some(cause) = error.cause().name() {
        exception.setattr("cause", cause)?;
    }
    match error {
        Error::InvalidArgument { field, .. } => exception.setattr("field", field),
        Error::NotFound { kind, name } | Error::AlreadyExists { kind, name, .. } => {
            exception.setattr("kind", kind)?;
            exception.setattr("name", name)?;
            describe_duplicate(error, exception)
        }
        Error::ResourceExhausted { retry_after_ms, .. } if !error.is_full() => {
            exception.setattr("retry_after", *retry_after_ms as f64 / 1_000.0)
        }
        _ => Ok(()),
    }
}

/// Sets the attributes of `DuplicateKey`, if the error is about a duplicate in a collection.
fn describe_duplicate(error: &Error, exception: &Bound<'_, PyAny>) -> PyResult<()> {
    let Some(duplicate) = error.duplicate() else { return Ok(()) };
    let values_json = format!("[{}]", duplicate.values.join(","));
    exception.setattr("collection", duplicate.collection)?;
    exception.setattr("fields", duplicate.fields)?;
    exception.setattr("values", exception.py().import("json")?.call_method1("loads", (values_json,))?)
}

fn exception_class(error: &Error) -> &'static str {
    match error {
        Error::InvalidArgument { .. } => "InvalidArgument",
        Error::NotFound { .. } => "NotFound",
        Error::AlreadyExists { kind: kind::DOCUMENT | kind::VALUE, .. } => "DuplicateKey",
        Error::AlreadyExists { .. } => "AlreadyExists",
        Error::Refused(_) => "Refused",
        Error::Conflict(_) => "Conflict",
        Error::TransactionAborted(_) => "TransactionAborted",
        Error::ConditionFailed(_) => "ConditionFailed",
        Error::Fenced { .. } => "LockLost",
        Error::ViewTooOld { .. } | Error::NoLongerCovered { .. } => "RevisionGone",
        Error::TooStale { .. } | Error::Unavailable { .. } => "Unavailable",
        Error::DeadlineExceeded { may_have_applied: false, .. } => "DeadlineExceeded",
        Error::DeadlineExceeded { may_have_applied: true, .. }
        | Error::Unknown(_)
        | Error::SessionExpired { .. }
        | Error::Unexpected(_) => "OutcomeUnknown",
        Error::ResourceExhausted { .. } => "QuotaExceeded",
        Error::PermissionDenied(_) => "PermissionDenied",
        Error::Unauthenticated(_) => "Unauthenticated",
    }
}

/// The exception for an error of the Rust client.
pub(crate) fn to_exception(error: Error) -> PyErr {
    Failure::from(error).into()
}

/// The exception for a value of a type that `field` does not take. It names the type, and never shows the value.
pub(crate) fn wrong_type(field: &str, expected: &str, actual: &Bound<'_, PyAny>) -> PyErr {
    let actual = actual.get_type().name().map_or_else(|_| "this type".into(), |name| name.to_string());
    let text = format!("invalid {field}: must be {expected}, not {actual}");
    new_exception("UnsupportedType", &text, |exception| exception.setattr("field", field))
}

/// The exception for using an object that was inherited through `fork`.
pub(crate) fn used_after_fork() -> PyErr {
    let text = "this transaction, lock, lease, engine, runner or watch belongs to the parent of this forked process; \
                open another with the client";
    new_exception("Closed", text, |_| Ok(()))
}

fn new_exception(class: &str, text: &str, set_attributes: impl FnOnce(&Bound<'_, PyAny>) -> PyResult<()>) -> PyErr {
    Python::attach(|py| {
        let exception = py.import("meshstore.errors").and_then(|errors| errors.call_method1(class, (text,)));
        match exception.and_then(|exception| set_attributes(&exception).map(|()| exception)) {
            Ok(exception) => PyErr::from_value(exception),
            Err(error) => error,
        }
    })
}
