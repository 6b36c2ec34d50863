//! Which addresses a call has tried, and why each one failed.
//!
//! The next attempt goes to an address that failed less often, and the error of a call that ran out of time lists all of them.

use std::{fmt, sync::Arc};

use meshstore_api::{Error, proto::status::is_of_address};

use super::endpoints::Endpoint;

/// The failed attempts of one call, by address.
#[derive(Debug, Default)]
pub(crate) struct Tried {
    addresses: Vec<Failures>,
    late: u32,
}

/// How a failed attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// A node answered with an error.
    Told,
    /// There was no connection, or it broke.
    Broken,
    /// No answer came in time.
    Silent,
}

/// The failures of one address.
#[derive(Debug)]
struct Failures {
    address: String,
    times: usize,
    last: Error,
    /// The last error that a node answered. Kept beside `last`, since a timeout gives no reason.
    told: Option<Error>,
}

impl Tried {
    /// Notes that an attempt failed at this address.
    pub(crate) fn note(&mut self, address: &str, error: &Error, ended: Ended) {
        self.late += u32::from(ended == Ended::Silent || matches!(error, Error::DeadlineExceeded { .. }));
        let told = (ended == Ended::Told).then(|| error.clone());
        match self.addresses.iter_mut().find(|failures| failures.address == address) {
            Some(failures) => {
                failures.times += 1;
                failures.last = error.clone();
                failures.told = told.or(failures.told.take());
            }
            None => self.addresses.push(Failures { address: address.to_owned(), times: 1, last: error.clone(), told }),
        }
    }

    /// How often attempts at this address failed.
    pub(crate) fn times(&self, address: &str) -> usize {
        self.addresses.iter().find(|failures| failures.address == address).map_or(0, |failures| failures.times)
    }

    /// Whether every one of these addresses was refused for a reason that lies in the address (such as TLS): then waiting does
    /// not help.
    pub(crate) fn rules_out(&self, all: &[Arc<Endpoint>]) -> bool {
        let is_wrong = |failures: &Failures| is_of_address(&failures.last);
        all.iter().all(|known| self.addresses.iter().any(|tried| tried.address == known.address && is_wrong(tried)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// How many attempts ran out of time, here or at a node: each one makes the next timeout longer.
    pub(crate) fn late(&self) -> u32 {
        self.late
    }
}

impl fmt::Display for Tried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, Failures { address, times, last, told }) in self.addresses.iter().enumerate() {
            let between = if number == 0 { "" } else { "; " };
            write!(f, "{between}{address}: {}", reason(last))?;
            if let Some(told) = told.as_ref().filter(|told| *told != last) {
                write!(f, ", before that: {}", reason(told))?;
            }
            if *times > 1 {
                write!(f, " ({times} times)")?;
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
        let mut tried = Tried::default();
        assert!(tried.is_empty());
        let no_leader = Error::Unavailable { reason: "no leader is known".into(), leader: None };
        let silent = Error::Unknown("it did not answer within 500 ms".into());
        tried.note("a:1", &no_leader, Ended::Told);
        tried.note("b:1", &silent, Ended::Silent);
        tried.note("a:1", &silent, Ended::Silent);
        assert_eq!(tried.late(), 2);
        assert_eq!((tried.times("a:1"), tried.times("b:1"), tried.times("c:1")), (2, 1, 0));
        assert_eq!(
            tried.to_string(),
            "a:1: it did not answer within 500 ms, before that: no leader is known (2 times); b:1: it did not answer \
             within 500 ms"
        );
    }
}
