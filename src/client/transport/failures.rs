//! Which addresses a call has tried, and why each one failed.
//!
//! The next attempt goes to an address that failed less often, and the error of a call that ran out of time lists all of them.

use std::{fmt, sync::Arc};

use meshstore_api::{Error, error::Cause, proto::status::is_endpoint_error};

use super::endpoints::Endpoint;

/// The failed attempts of one call, by address.
#[derive(Debug, Default)]
pub(crate) struct FailedAttempts {
    addresses: Vec<AddressFailures>,
    timeouts: u32,
}

/// How a failed attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// A node responded with an error.
    Rejected,
    /// There was no connection, or it broke.
    Disconnected,
    /// No response came in time.
    TimedOut,
}

/// The failures of one address.
#[derive(Debug)]
struct AddressFailures {
    address: String,
    count: usize,
    last: Error,
    /// The last error that a node returned. Kept alongside `last`, since a timeout gives no reason.
    rejection: Option<Error>,
    /// The last error of the connection. The deadline may leave the last attempt too little time to fail in the same way.
    disconnection: Option<Error>,
}

impl FailedAttempts {
    /// Records a failed attempt at this address.
    pub(crate) fn record(&mut self, address: &str, error: &Error, kind: FailureKind) {
        self.timeouts += u32::from(kind == FailureKind::TimedOut || matches!(error, Error::DeadlineExceeded { .. }));
        let rejection = (kind == FailureKind::Rejected).then(|| error.clone());
        let disconnection = (kind == FailureKind::Disconnected).then(|| error.clone());
        match self.addresses.iter_mut().find(|failures| failures.address == address) {
            Some(failures) => {
                failures.count += 1;
                failures.last = error.clone();
                failures.rejection = rejection.or(failures.rejection.take());
                failures.disconnection = disconnection.or(failures.disconnection.take());
            }
            None => self.addresses.push(AddressFailures {
                address: address.to_owned(),
                count: 1,
                last: error.clone(),
                rejection,
                disconnection,
            }),
        }
    }

    /// How many times attempts at this address failed.
    pub(crate) fn count_at(&self, address: &str) -> usize {
        self.addresses.iter().find(|failures| failures.address == address).map_or(0, |failures| failures.count)
    }

    /// Whether every one of these endpoints failed because of its address or its TLS settings, so that retrying cannot help.
    pub(crate) fn all_misconfigured(&self, endpoints: &[Arc<Endpoint>]) -> bool {
        let is_misconfigured = |failures: &AddressFailures| is_endpoint_error(&failures.last);
        endpoints.iter().all(|endpoint| {
            self.addresses.iter().any(|failed| failed.address == endpoint.address && is_misconfigured(failed))
        })
    }

    /// The cause that a node gave for its refusal, or else that of a lost connection.
    pub(crate) fn cause(&self) -> Cause {
        let rejections = self.addresses.iter().filter_map(|failures| failures.rejection.as_ref());
        let disconnections = self.addresses.iter().filter_map(|failures| failures.disconnection.as_ref());
        rejections.chain(disconnections).map(Error::cause).find(|cause| *cause != Cause::Other).unwrap_or(Cause::Other)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// How many attempts ran out of time, here or at a node: each one makes the next timeout longer.
    pub(crate) fn timeouts(&self) -> u32 {
        self.timeouts
    }
}

impl fmt::Display for FailedAttempts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, failures) in self.addresses.iter().enumerate() {
            let AddressFailures { address, count, last, rejection, disconnection } = failures;
            let separator = if number == 0 { "" } else { "; " };
            write!(f, "{separator}{address}: {}", reason(last))?;
            if let Some(earlier) = rejection.as_ref().or(disconnection.as_ref()).filter(|earlier| *earlier != last) {
                write!(f, ", before that: {}", reason(earlier))?;
            }
            if *count > 1 {
                write!(f, " ({count} times)")?;
            }
        }
        Ok(())
    }
}

/// The reason of a failed attempt, without the prefix that says what it means for the whole call: the call's error says that
/// once.
fn reason(error: &Error) -> String {
    match error {
        Error::Unavailable { reason, .. } | Error::Unknown(reason) => reason.clone(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_is_named_once_with_its_reasons() {
        let mut failed = FailedAttempts::default();
        assert!(failed.is_empty());
        let no_leader = Error::unavailable(Cause::NoLeader, "no leader is known");
        let timed_out = Error::Unknown("it did not respond within 500 ms".into());
        failed.record("a:1", &no_leader, FailureKind::Rejected);
        failed.record("b:1", &timed_out, FailureKind::TimedOut);
        failed.record("a:1", &timed_out, FailureKind::TimedOut);
        assert_eq!(failed.timeouts(), 2);
        assert_eq!((failed.count_at("a:1"), failed.count_at("b:1"), failed.count_at("c:1")), (2, 1, 0));
        assert_eq!(
            failed.to_string(),
            "a:1: it did not respond within 500 ms, before that: no leader is known (2 times); b:1: it did not respond \
             within 500 ms"
        );
    }

    #[test]
    fn a_last_attempt_without_time_does_not_hide_why_the_connection_fails() {
        let mut failed = FailedAttempts::default();
        failed.record("a:1", &Error::Unknown("connection refused".into()), FailureKind::Disconnected);
        assert_eq!(failed.to_string(), "a:1: connection refused");
        failed.record("a:1", &Error::Unknown("it did not respond within 4 ms".into()), FailureKind::TimedOut);
        assert_eq!(
            failed.to_string(),
            "a:1: it did not respond within 4 ms, before that: connection refused (2 times)"
        );
    }
}
