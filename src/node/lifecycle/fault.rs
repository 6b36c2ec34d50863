//! The first fault stops the node: every component reports its faults here, and the code that runs the node waits for
//! the first one.

use std::sync::Arc;

use meshstore_api::error::Fault;
use tokio::sync::watch;

/// Where faults are reported. Cheap to clone.
#[derive(Clone)]
pub struct Faults(Arc<watch::Sender<Option<Fault>>>);

impl Default for Faults {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl Faults {
    /// Reports a fault. Only the first is kept, since the others follow from it. Errors of parts that are already closed
    /// follow from the stop, and are ignored.
    pub fn report(&self, fault: Fault) {
        if fault.is_closed() {
            return;
        }
        let is_first = self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert_with(|| fault.clone());
            is_first
        });
        // Logged last: if writing the log panics, the fault is known already, and still stops the node.
        if is_first && fault.is_removal() {
            // The name of this module would put the word "fault" into the line.
            tracing::info!(target: "meshstore_node", "the node was removed from its cluster: stopping");
        } else if is_first {
            tracing::error!(%fault, "the node is stopping because of a fault");
        }
    }

    /// The first fault, if there has been one.
    pub fn first(&self) -> Option<Fault> {
        self.0.borrow().clone()
    }

    /// Waits for `work`. Errors: the first reported fault, as soon as there is one; otherwise the error of `work`.
    pub(crate) async fn unless_reported<T>(&self, work: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        tokio::select! {
            biased;
            done = work => done.map_err(|fault| self.first().unwrap_or(fault)),
            fault = self.wait() => Err(fault),
        }
    }

    /// Resolves with the first fault.
    pub async fn wait(&self) -> Fault {
        let mut watch = self.0.subscribe();
        match watch.wait_for(Option::is_some).await {
            Ok(first) => first.clone().unwrap_or_else(|| Fault::bug("a fault without a reason")),
            // The sender lives in `self`.
            Err(_) => Fault::bug("the fault channel was closed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_real_fault_is_kept() {
        let faults = Faults::default();
        faults.report(Fault::closed("storage"));
        assert!(faults.first().is_none());
        faults.report(Fault::new("the disk is gone"));
        faults.report(Fault::new("so nothing can be read"));
        assert_eq!(faults.first().unwrap().to_string(), "the disk is gone");
    }

    /// A subscriber that panics on every event, like one that reports its own errors to a closed stderr.
    struct Panics;

    impl tracing::Subscriber for Panics {
        fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
            true
        }
        fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
            tracing::span::Id::from_u64(1)
        }
        fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
        fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
        fn event(&self, _: &tracing::Event<'_>) {
            panic!("the log cannot be written");
        }
        fn enter(&self, _: &tracing::span::Id) {}
        fn exit(&self, _: &tracing::span::Id) {}
    }

    #[test]
    fn a_fault_is_kept_although_the_log_panics() {
        let faults = Faults::default();
        let reporter = faults.clone();
        let report = move || reporter.report(Fault::new("the disk is gone"));
        let reported = std::thread::spawn(|| tracing::subscriber::with_default(Panics, report)).join();
        assert!(reported.is_err(), "the log was asked");
        assert_eq!(faults.first().unwrap().to_string(), "the disk is gone");
    }
}
