//! Shows progress: the style of bars, and notes on what a command waits for.

use indicatif::ProgressStyle;
use meshstore_api::Error;

use super::{Output, visible};

/// A style of a bar; the plain one if the template is wrong.
pub(crate) fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> ")
}

/// Says on standard error what a command waits for, whenever that changes.
#[derive(Default)]
pub(crate) struct Waiting {
    last: Vec<String>,
}

impl Waiting {
    pub(crate) fn note(&mut self, out: &Output, lines: Vec<String>) {
        lines.iter().filter(|line| !self.last.contains(line)).for_each(|line| out.note(&visible(line)));
        self.last = lines;
    }

    /// Notes an error that may pass. Errors: any other.
    pub(crate) fn note_outage(&mut self, out: &Output, error: Error) -> Result<(), Error> {
        if !error.is_retryable() {
            return Err(error);
        }
        self.note(out, vec![format!("waiting: {error}")]);
        Ok(())
    }
}
