//! Trace propagation across nodes, using the W3C Trace Context header `traceparent`.
//!
//! A caller creates a trace id for its call. Nodes pass the id on, and include it in their log messages. As the standard
//! demands, an invalid header is ignored, and the first node creates a new trace id.

use std::fmt;

/// The name of the header that carries the trace id and the parent span id.
pub const TRACEPARENT: &str = "traceparent";
/// An additional header of the standard, which is only valid together with `traceparent`.
pub const TRACESTATE: &str = "tracestate";

/// The length of the header in version 00. Later versions may append fields to the same prefix.
const LENGTH: usize = 55;

/// The trace id and span id of a call. It is displayed as a version 00 `traceparent` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    trace: u128,
    parent: u64,
    flags: u8,
}

impl TraceParent {
    /// Creates a header from a random trace id and span id. The "sampled" flag is not set.
    pub fn new(trace: u128, parent: u64) -> Self {
        Self { trace: trace.max(1), parent: parent.max(1), flags: 0 }
    }

    /// Creates a header from a random trace id, for a caller that records no spans. The header only identifies the
    /// call. Its span id is the lower half of the trace id, which signals to a node that there is no parent span, and
    /// that the node must make the sampling decision itself.
    pub fn without_span(trace: u128) -> Self {
        let trace = trace | u128::from(lower_half(trace) == 0);
        Self::new(trace, lower_half(trace))
    }

    /// Sets the flag that says whether the caller records this trace.
    #[must_use]
    pub fn sampled(self, sampled: bool) -> Self {
        Self { flags: sampled.into(), ..self }
    }

    /// Parses the header. `None` if it is invalid.
    pub fn parse(header: &[u8]) -> Option<Self> {
        let (head, rest) = header.split_at_checked(LENGTH)?;
        let [v1, v2, b'-', ids @ .., b'-', f1, f2] = head else { return None };
        let (trace, parent) = ids.split_at_checked(32)?;
        let version = hex(&[*v1, *v2])?;
        let is_later_version = version > 0 && version < 0xFF && (rest.is_empty() || rest.starts_with(b"-"));
        if !(is_later_version || version == 0 && rest.is_empty()) {
            return None;
        }
        let trace = hex(trace)?;
        let parent = u64::try_from(hex(parent.strip_prefix(b"-")?)?).ok()?;
        let flags = u8::try_from(hex(&[*f1, *f2])?).ok()?;
        (trace != 0 && parent != 0).then_some(Self { trace, parent, flags })
    }

    /// Whether the caller records this trace.
    pub fn is_sampled(&self) -> bool {
        self.flags & 1 == 1
    }

    /// False for a header from [`Self::without_span`].
    pub fn has_span(&self) -> bool {
        self.is_sampled() || self.parent != lower_half(self.trace)
    }

    /// The id of the caller's span.
    pub fn parent_id(&self) -> u64 {
        self.parent
    }

    /// The trace id, which all calls of a trace share.
    pub fn trace_id(&self) -> TraceId {
        TraceId(self.trace)
    }
}

/// A trace id, displayed as 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceId(u128);

impl TraceId {
    /// The id as a number, which is never 0.
    pub fn number(self) -> u128 {
        self.0
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace, self.parent, self.flags)
    }
}

fn lower_half(number: u128) -> u64 {
    u64::try_from(number & u128::from(u64::MAX)).unwrap_or_default()
}

/// Parses up to 32 lower-case hexadecimal digits.
fn hex(digits: &[u8]) -> Option<u128> {
    digits.iter().try_fold(0, |number, digit| {
        let digit = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        Some(number << 4 | u128::from(digit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_header_is_read_and_written() {
        let parent = TraceParent::parse(HEADER.as_bytes()).unwrap();
        assert_eq!(parent.to_string(), HEADER);
        assert_eq!(parent.trace_id().to_string(), "4bf92f3577b34da6a3ce929d0e0e4736");
        let new = TraceParent::new(0xAB, 0);
        assert_eq!(new.to_string(), "00-000000000000000000000000000000ab-0000000000000001-00");
        assert_eq!(TraceParent::parse(new.to_string().as_bytes()), Some(new));
    }

    #[test]
    fn an_invalid_header_is_ignored() {
        for newer_version in [HEADER.replacen("00", "cc", 1), HEADER.replacen("00", "01", 1) + "-more"] {
            assert_eq!(
                TraceParent::parse(newer_version.as_bytes()),
                TraceParent::parse(HEADER.as_bytes()),
                "{newer_version}"
            );
        }
        for invalid in [
            "",
            "00",
            &HEADER[..54],
            &format!("{HEADER}-more"),
            &format!("{HEADER} "),
            &HEADER.to_uppercase(),
            &HEADER.replacen("00", "ff", 1),
            &(HEADER.replacen("00", "01", 1) + "more"),
            &HEADER.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            &HEADER.replace("00f067aa0ba902b7", &"0".repeat(16)),
            &HEADER.replace('-', "_"),
            &HEADER.replace('b', "g"),
            &HEADER.replace("-00f0", "000f0"),
        ] {
            assert_eq!(TraceParent::parse(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
