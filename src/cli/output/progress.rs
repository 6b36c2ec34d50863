//! Shows progress: the style of bars, and notes on what a command waits for.

use indicatif::ProgressStyle;
use meshstore_api::Error;

use super::Output;

/// A progress bar style; the default one if the template is invalid.
pub(crate) fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> ")
}

/// Reports on standard error what a command waits for, whenever that changes.
#[derive(Default)]
pub(crate) struct Waiting {
    last: Vec<String>,
}

impl Waiting {
    pub(crate) fn note(&mut self, out: &Output, lines: Vec<String>) {
        lines.iter().filter(|line| !self.last.contains(line)).for_each(|line| out.note(line));
        self.last = lines;
    }

    /// Reports a retryable error. Errors: `error`, if it is not retryable.
    pub(crate) fn note_outage(&mut self, out: &Output, error: Error) -> Result<(), Error> {
        if !error.is_retryable() {
            return Err(error);
        }
        self.note(out, vec![format!("waiting: {error}")]);
        Ok(())
    }
}
