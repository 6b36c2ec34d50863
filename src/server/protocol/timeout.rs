//! Deadlines of calls: gRPC's timeout header, into which the edges translate their own.
//!
//! The timeout starts when the request's headers arrive. A node that forwards a call subtracts the elapsed time from the
//! header, so the call is still answered before the caller gives up. The listener has no timer of its own: it could not respond
//! in the caller's protocol.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use meshstore_api::{Error, Result, error::Cause, limits};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// The header with the client's deadline.
pub(crate) const TIMEOUT: &str = "grpc-timeout";
static HEADER: HeaderName = HeaderName::from_static(TIMEOUT);
/// The largest number that the timeout header can have.
const MAX_NUMBER: u128 = 99_999_999;
const MAX_TIMEOUT: Duration = Duration::from_millis(limits::DEADLINE_MAX_MS);

/// The caller's timeout, or the default, capped at the node's maximum. Errors: `InvalidArgument`.
pub fn time_allowed(headers: &HeaderMap) -> Result<Duration> {
    let Some(value) = headers.get(&HEADER) else { return Ok(Duration::from_millis(limits::DEADLINE_DEFAULT_MS)) };
    let malformed =
        || Error::invalid(TIMEOUT, value.to_str().unwrap_or_default(), "must be up to 8 digits and one of H M S m u n");
    Ok(parse(value.as_bytes()).ok_or_else(malformed)?.min(MAX_TIMEOUT))
}

/// The timeout in these headers; `None` also if it is malformed.
pub(crate) fn of(headers: &HeaderMap) -> Option<Duration> {
    parse(headers.get(&HEADER)?.as_bytes())
}

/// Parses the value of the header.
pub(crate) fn parse(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    if !(1..=8).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = digits.iter().fold(0, |number, digit| 10 * number + u64::from(digit - b'0'));
    match unit {
        b'H' => Some(Duration::from_secs(number * 3_600)),
        b'M' => Some(Duration::from_secs(number * 60)),
        b'S' => Some(Duration::from_secs(number)),
        b'm' => Some(Duration::from_millis(number)),
        b'u' => Some(Duration::from_micros(number)),
        b'n' => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

/// Sets the timeout header.
pub(crate) fn put(headers: &mut HeaderMap, time: Duration) {
    let text = match time.as_millis() {
        milliseconds @ ..=MAX_NUMBER => format!("{milliseconds}m"),
        milliseconds => format!("{}S", (milliseconds / 1_000).min(MAX_NUMBER)),
    };
    if let Ok(value) = HeaderValue::try_from(text) {
        headers.insert(TIMEOUT, value);
    }
}

/// The timeout of a call that has begun.
#[derive(Clone, Copy)]
pub(crate) struct Timeout {
    began: Instant,
    /// `None` also for a malformed header, which the handler refuses.
    pub(crate) allowed: Option<Duration>,
}

impl Timeout {
    pub(crate) fn new(allowed: Option<Duration>) -> Self {
        Self { began: Instant::now(), allowed }
    }

    pub(crate) fn start(headers: &HeaderMap) -> Self {
        Self::new(of(headers))
    }

    pub(crate) fn began(self) -> Instant {
        self.began
    }

    /// The time from the beginning to [`Timeout::deadline`].
    pub(crate) fn duration(self) -> Duration {
        self.allowed.map_or(MAX_TIMEOUT, |allowed| allowed.min(MAX_TIMEOUT))
    }

    /// When the response must have begun. Without a timeout, the node's maximum applies. The handlers' shorter default
    /// timeout starts only once the request has arrived.
    pub(crate) fn deadline(self) -> Instant {
        self.began + self.duration()
    }

    /// When an open-ended stream, such as a watch, must end; `None` if the caller set no timeout.
    pub(crate) fn stream_deadline(self) -> Option<Instant> {
        self.began.checked_add(self.allowed?)
    }

    /// Waits for the rest of a request. Errors: those of `request`; `DeadlineExceeded`.
    pub(crate) async fn receive<T>(self, request: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let received = timeout_at(self.deadline(), request).await;
        received.unwrap_or_else(|_| Err(self.exceeded("the rest of the request", false).into()))
    }

    /// Rewrites the header with the time that remains.
    pub(crate) fn put_remaining(self, headers: &mut HeaderMap) {
        let passed = self.began.elapsed();
        if let Some(allowed) = self.allowed
            && (passed >= Duration::from_millis(1) || of(headers) != self.allowed)
        {
            put(headers, allowed.saturating_sub(passed));
        }
    }

    /// The error at [`Timeout::deadline`].
    pub(crate) fn exceeded(self, waiting_for: &str, may_have_applied: bool) -> Error {
        exceeded(self.duration(), waiting_for, may_have_applied)
    }

    /// The error at [`Timeout::stream_deadline`].
    pub(crate) fn stream_ended(self) -> Error {
        exceeded(self.allowed.unwrap_or_default(), "more changes; a watch without a timeout continues", false)
    }
}

/// The error after waiting for this long.
pub(crate) fn exceeded(time: Duration, waiting_for: &str, may_have_applied: bool) -> Error {
    let deadline_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Error::DeadlineExceeded { cause: Cause::Other, deadline_ms, waiting_for: waiting_for.into(), may_have_applied }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_timeout_is_refused() {
        for text in ["", "S", "1", "1s", "-1S", "+1S", "123456789S", "1.5S", "1 S"] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_spent_reading_the_body_is_subtracted_from_the_timeout_header() {
        for (allowed, rest) in [("1S", "700m"), ("100m", "0m"), ("48H", "172799S")] {
            let mut headers = HeaderMap::new();
            headers.insert(TIMEOUT, HeaderValue::from_static(allowed));
            let timeout = Timeout::start(&headers);
            tokio::time::advance(Duration::from_millis(300)).await;
            timeout.put_remaining(&mut headers);
            assert_eq!(headers[TIMEOUT], rest);
        }
    }
}
