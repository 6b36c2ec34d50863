//! A monotonic clock that continues while the machine is suspended.
//!
//! On Linux and macOS `Instant` does not advance during suspension: after an hour of sleep, almost no time seems to
//! have passed. So this clock is used to measure ages, and to decide whether a lease is still valid.

use std::time::Duration;

/// The time since a fixed point that changes only when the machine restarts. It never decreases.
///
/// It includes the time in which the machine was suspended on Linux, macOS and Windows. On other systems that time may be
/// missing. There, a client that was suspended may consider an expired lease valid until its next keep-alive. The store still
/// refuses writes with the fence of a lost lock.
#[cfg(unix)]
pub fn uptime() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = ClockId::Boottime;
    // On macOS this clock includes sleep, while `Instant` uses another one.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = ClockId::Monotonic;
    let time = clock_gettime(clock);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or_default(), u32::try_from(time.tv_nsec).unwrap_or_default())
}

/// The time since the first call. It never decreases.
#[cfg(not(unix))]
pub fn uptime() -> Duration {
    static START: std::sync::OnceLock<tokio::time::Instant> = std::sync::OnceLock::new();
    START.get_or_init(tokio::time::Instant::now).elapsed()
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel's own count of seconds since the start, including time in which the machine was suspended.
    fn kernel_uptime() -> f64 {
        let text = std::fs::read_to_string("/proc/uptime").unwrap();
        text.split(' ').next().unwrap().parse().unwrap()
    }

    #[test]
    fn uptime_is_the_time_since_boot_including_suspension() {
        let before = kernel_uptime();
        let now = uptime().as_secs_f64();
        let after = kernel_uptime();
        // The kernel's value has a precision of 10 ms.
        assert!(before - 0.01 <= now && now <= after + 0.01, "{before} {now} {after}");
    }
}
