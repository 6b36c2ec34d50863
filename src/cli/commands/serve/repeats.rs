//! Limits how often the same warning or error is logged. The rest is counted, and reported in one line.

use std::{
    collections::HashMap,
    fmt, mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tracing::{
    Event, Level, Subscriber,
    callsite::Identifier,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, layer::Context};

use super::LOG_TARGET;

/// How many lines of one kind may be logged in an [`INTERVAL`].
const MAX_LINES: u64 = 10;
pub(super) const INTERVAL: Duration = Duration::from_secs(10);

/// The fields that tell apart the lines from one place in the code.
const KIND_FIELDS: [&str; 2] = ["path", "job"];

/// The warnings and errors of the current interval, by their place in the code and their [`KIND_FIELDS`]. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Repeats(Arc<Mutex<HashMap<(Identifier, String), Repeated>>>);

struct Repeated {
    count: u64,
    /// The message of the first line.
    message: String,
}

/// The parts of a line that are counted and reported.
#[derive(Default)]
struct Line {
    message: String,
    kind: String,
}

impl Repeats {
    /// Logs how many lines were left out, and begins the next interval.
    pub(super) fn report(&self) {
        let interval = mem::take(&mut *self.kinds());
        for ((_, kind), Repeated { count, message }) in interval {
            if count > MAX_LINES {
                tracing::warn!(target: LOG_TARGET, "repeated {} more times in {INTERVAL:?}: {message}{kind}", count - MAX_LINES);
            }
        }
    }

    fn kinds(&self) -> MutexGuard<'_, HashMap<(Identifier, String), Repeated>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Subscriber> Layer<S> for Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || metadata.module_path() == Some(module_path!()) {
            return true;
        }
        let mut line = Line::default();
        event.record(&mut line);
        let mut kinds = self.kinds();
        let repeated =
            kinds.entry((metadata.callsite(), line.kind)).or_insert(Repeated { count: 0, message: line.message });
        repeated.count += 1;
        repeated.count <= MAX_LINES
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name if KIND_FIELDS.contains(&name) => self.kind += &format!(" {name}={value:?}"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Seek, iter};

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_flood_leaves_a_few_lines_and_a_count() {
        let mut file = tempfile::tempfile().unwrap();
        let repeats = Repeats::default();
        let writer: Arc<fs::File> = file.try_clone().unwrap().into();
        let subscriber = tracing_subscriber::fmt().with_writer(writer).finish().with(repeats.clone());
        tracing::subscriber::with_default(subscriber, || {
            for puts in [1_000, 1] {
                for path in iter::repeat_n("Put", puts).chain(["Find"]) {
                    tracing::warn!(path, "a slow call");
                }
                repeats.report();
            }
        });
        file.rewind().unwrap();
        let log = std::io::read_to_string(file).unwrap();
        assert_eq!((log.matches("Put").count(), log.matches("Find").count()), (12, 2), "{log}");
        assert!(log.contains(r#"repeated 990 more times in 10s: a slow call path="Put""#), "{log}");
    }
}
