//! The style of progress bars.

use indicatif::ProgressStyle;

/// A style of a bar; the plain one if the template is wrong.
pub(crate) fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> ")
}
