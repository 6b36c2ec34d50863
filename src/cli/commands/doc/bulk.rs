//! Bulk operations on documents: streaming output, and updates and deletes in batches.

use indicatif::ProgressBar;
use meshstore_api::{limits, model::text_file::Unreadable};
use meshstore_client::{BatchError, BatchProgress, Find};
use serde_json::json;

use crate::{
    failure::Failure,
    output::{progress, shell_quote},
    session::Session,
};

/// A progress display with the number of processed documents.
pub(super) fn counter() -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_prefix("documents");
    bar.set_style(progress::style("{prefix:>14} {human_pos} {per_sec}"));
    bar
}

/// Prints documents as JSON lines or as a table: all, or at most `limit`.
pub(super) async fn write(session: &Session, query: Find, limit: Option<u32>) -> Result<(), Failure> {
    let mut remaining = limit.map_or(usize::MAX, |limit| limit as usize);
    let page_size = u32::try_from(remaining.min(limits::PAGE_MAX)).unwrap_or(u32::MAX);
    let mut pages = query.limit(page_size).pages();
    let mut printer = session.out.documents();
    while let Some(page) = pages.next().await? {
        page.items.iter().take(remaining).try_for_each(|document| printer.print(&document.json))?;
        remaining = remaining.saturating_sub(page.items.len());
        if remaining == 0 {
            break;
        }
    }
    Ok(printer.finish()?)
}

impl From<Unreadable> for Failure {
    fn from(unreadable: Unreadable) -> Self {
        match unreadable {
            Unreadable::Wrong { .. } => Self::usage(unreadable.to_string()),
            Unreadable::File(error) => error.into(),
        }
    }
}

/// Runs a change in batches, and prints its progress and result. `verb` is used in the summary, such as "deleted".
pub(super) async fn in_batches<F>(
    session: &Session,
    verb: &str,
    change: impl FnOnce(Box<dyn FnMut(&BatchProgress)>) -> F,
) -> Result<(), Failure>
where
    F: Future<Output = Result<BatchProgress, BatchError>>,
{
    let bar = counter();
    let progress_bar = bar.clone();
    let result = change(Box::new(move |progress| progress_bar.set_position(progress.matched))).await;
    bar.finish_and_clear();
    let BatchProgress { matched, modified, behind } = result?;
    let json = json!({ "matched": matched, "modified": modified, "behind": behind });
    session.out.print(&json, || format!("{matched} matched, {modified} {verb}"))
}

impl From<BatchError> for Failure {
    fn from(unfinished: BatchError) -> Self {
        Self::WithMessage { message: format!("{unfinished}{}", resume_hint(&unfinished)), error: unfinished.error }
    }
}

/// Advice on how to resume without changing a document twice, or skipping one.
fn resume_hint(unfinished: &BatchError) -> String {
    let BatchError { done: BatchProgress { behind: after, .. }, until, error } = unfinished;
    let continue_after = |id: &str| match id {
        "" => "run the command again".to_owned(),
        id if id.starts_with('-') => format!("continue with --after={}", shell_quote(id)),
        id => format!("continue with --after {}", shell_quote(id)),
    };
    if error.may_have_applied() && until != after {
        let if_applied = continue_after(until);
        let otherwise = continue_after(after);
        return format!(
            "\nthat batch was applied completely or not at all, so read its documents: if they were changed, {if_applied}; \
             if not, {otherwise}"
        );
    }
    if after.is_empty() { String::new() } else { format!("\n{}", continue_after(after)) }
}

#[cfg(test)]
mod tests {
    use meshstore_api::Error;

    use super::*;

    fn hint(after: &str, until: &str, error: Error) -> String {
        let progress = BatchProgress { behind: after.into(), ..BatchProgress::default() };
        resume_hint(&BatchError { done: progress, until: until.into(), error })
    }

    #[test]
    fn a_resume_hint_never_repeats_a_batch_that_may_have_been_applied() {
        let refused = || Error::Refused("no".into());
        let lost = || Error::Unknown("lost".into());
        assert_eq!(hint("", "b", refused()), "");
        assert_eq!(hint("a", "b", refused()), "\ncontinue with --after a");
        assert_eq!(hint("-it's", "b", refused()), "\ncontinue with --after=\"-it's\"");
        assert!(hint("a", "b", lost()).ends_with("changed, continue with --after b; if not, continue with --after a"));
        assert!(hint("", "b", lost()).ends_with("changed, continue with --after b; if not, run the command again"));
        assert_eq!(hint("a", "a", lost()), "\ncontinue with --after a", "only the read of the next ids has failed");
    }
}
