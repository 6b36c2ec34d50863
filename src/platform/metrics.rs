//! Histograms of durations, and Prometheus' text format.
//!
//! Each component owns its [`Histogram`]s and records into them; the server reads them on request. Recording takes two
//! relaxed atomic additions, no lock, and no further memory. The counters of a histogram are read one after the other,
//! so a scrape may miss observations that are recorded concurrently, but no others.

use std::{
    fmt::{Display, Write as _},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// The upper bounds of the buckets of all histograms, in microseconds. They range from a sync on a fast disk to a call
/// whose client timed out long ago.
const BOUNDS_US: [u64; 17] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 2_000_000,
    5_000_000, 10_000_000,
];

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct Histogram {
    /// The last bucket is for durations above all bounds.
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    microseconds: AtomicU64,
}

impl Histogram {
    /// Records a duration.
    pub fn note(&self, took: Duration) {
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if let Some(counter) = self.buckets.get(BOUNDS_US.partition_point(|bound| *bound < microseconds)) {
            counter.fetch_add(1, Relaxed);
        }
        self.microseconds.fetch_add(microseconds, Relaxed);
    }

    /// A percentile (50 for the median), rounded up to the bound of its bucket; at most the highest bound.
    pub fn quantile(&self, percent: u64) -> Duration {
        let rank = (self.count() * percent).div_ceil(100);
        let mut seen = 0;
        let mut bound_us = 0;
        for (bucket, bound) in self.buckets.iter().zip(BOUNDS_US) {
            if seen >= rank {
                break;
            }
            seen += bucket.load(Relaxed);
            bound_us = bound;
        }
        Duration::from_micros(bound_us)
    }

    /// The number of recorded durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }
}

/// The start time of the operation in progress; at most one runs at a time. It reveals a hung operation, which cannot
/// report that itself.
#[derive(Debug, Default)]
pub struct UnderWay(AtomicU64);

impl UnderWay {
    /// Records the start, given the time of the monotonic clock.
    pub fn begin(&self, now: Duration) {
        // Zero means that nothing is in progress.
        self.0.store(u64::try_from(now.as_micros()).unwrap_or(u64::MAX).saturating_add(1), Relaxed);
    }

    /// Records the end.
    pub fn end(&self) {
        self.0.store(0, Relaxed);
    }

    /// When the operation began, on the monotonic clock; `None` if nothing is in progress.
    pub fn since(&self) -> Option<Duration> {
        self.0.load(Relaxed).checked_sub(1).map(Duration::from_micros)
    }
}

/// The resident memory of this process, in bytes; `None` if the system does not report it.
pub fn resident_bytes() -> Option<u64> {
    crate::os::resident_bytes()
}

/// A label whose value may be any text.
pub fn label(name: &str, value: &str) -> String {
    format!("{name}=\"{}\"", value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n"))
}

/// Builds a text in Prometheus' format. Names are given without `meshstore_`, which is added to all of them.
#[derive(Debug, Default)]
pub struct Text(String);

impl Text {
    /// Writes the header of a metric, which must come before its values. `kind`: gauge, counter or histogram.
    pub fn head(&mut self, name: &str, kind: &str, help: &str) {
        // Writing into a string cannot fail.
        let _ = writeln!(self.0, "# HELP meshstore_{name} {help}\n# TYPE meshstore_{name} {kind}");
    }

    /// Writes a value of a metric. `labels`: for example `member="2"`, or empty.
    pub fn value(&mut self, name: &str, labels: &str, value: impl Display) {
        let _ = match labels {
            "" => writeln!(self.0, "meshstore_{name} {value}"),
            labels => writeln!(self.0, "meshstore_{name}{{{labels}}} {value}"),
        };
    }

    /// Writes a metric with a single value.
    pub fn metric(&mut self, name: &str, kind: &str, help: &str, value: u64) {
        self.head(name, kind, help);
        self.value(name, "", value);
    }

    /// Writes a gauge of a duration; `u64::MAX` milliseconds mean infinity.
    pub fn seconds(&mut self, name: &str, help: &str, milliseconds: u64) {
        self.head(name, "gauge", help);
        match milliseconds {
            u64::MAX => self.value(name, "", "+Inf"),
            _ => self.value(name, "", Duration::from_millis(milliseconds).as_secs_f64()),
        }
    }

    /// Writes the values of a histogram, after its header.
    pub fn histogram(&mut self, name: &str, labels: &str, histogram: &Histogram) {
        let counts = histogram.buckets.iter().map(|bucket| bucket.load(Relaxed));
        let comma = if labels.is_empty() { "" } else { "," };
        let mut cumulative = 0;
        let bounds = BOUNDS_US.map(|bound| Duration::from_micros(bound).as_secs_f64().to_string());
        for (count, bound) in counts.zip(bounds.iter().map(String::as_str).chain(["+Inf"])) {
            cumulative += count;
            self.value(&format!("{name}_bucket"), &format!("{labels}{comma}le=\"{bound}\""), cumulative);
        }
        let sum = Duration::from_micros(histogram.microseconds.load(Relaxed)).as_secs_f64();
        self.value(&format!("{name}_sum"), labels, sum);
        self.value(&format!("{name}_count"), labels, cumulative);
    }

    /// The finished text.
    pub fn into_text(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_in_seconds() {
        let mut text = Text::default();
        text.seconds("age_seconds", "Age.", 1_500);
        text.seconds("age_seconds", "Age.", u64::MAX);
        let lines: Vec<String> = text.into_text().lines().skip(1).map(str::to_owned).collect();
        let head = "# HELP meshstore_age_seconds Age.";
        assert_eq!(
            lines,
            [
                "# TYPE meshstore_age_seconds gauge",
                "meshstore_age_seconds 1.5",
                head,
                "# TYPE meshstore_age_seconds gauge",
                "meshstore_age_seconds +Inf"
            ]
        );
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let histogram = Histogram::default();
        for us in [0, 50, 51, 1_500, 20_000_000] {
            histogram.note(Duration::from_micros(us));
        }
        assert_eq!(histogram.count(), 5);
        let mut text = Text::default();
        text.head("sync_seconds", "histogram", "Syncs.");
        text.histogram("sync_seconds", "", &histogram);
        text.histogram("sync_seconds", "disk=\"a\"", &histogram);
        let text = text.into_text();
        for line in [
            "# HELP meshstore_sync_seconds Syncs.",
            "# TYPE meshstore_sync_seconds histogram",
            "meshstore_sync_seconds_bucket{le=\"0.00005\"} 2",
            "meshstore_sync_seconds_bucket{le=\"0.0001\"} 3",
            "meshstore_sync_seconds_bucket{le=\"0.002\"} 4",
            "meshstore_sync_seconds_bucket{le=\"10\"} 4",
            "meshstore_sync_seconds_bucket{le=\"+Inf\"} 5",
            "meshstore_sync_seconds_sum 20.001601",
            "meshstore_sync_seconds_count 5",
            "meshstore_sync_seconds_bucket{disk=\"a\",le=\"10\"} 4",
            "meshstore_sync_seconds_sum{disk=\"a\"} 20.001601",
            "meshstore_sync_seconds_count{disk=\"a\"} 5",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn work_in_progress_reports_its_start_time() {
        let work = UnderWay::default();
        assert_eq!(work.since(), None);
        work.begin(Duration::ZERO);
        assert_eq!(work.since(), Some(Duration::ZERO));
        work.begin(Duration::from_millis(7));
        assert_eq!(work.since(), Some(Duration::from_millis(7)));
        work.end();
        assert_eq!(work.since(), None);
    }
}
