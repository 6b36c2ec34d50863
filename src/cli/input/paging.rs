//! Cursor pagination: `--limit`, `--cursor` and `--all` select the part of a list that a command fetches.
//!
//! A list is complete unless the user gives a limit. The exception is a table on a terminal, which ends after 100
//! rows with a line that says how to continue. All pages show the revision of the first.

use clap::Args;
use meshstore_api::limits;
use meshstore_client::{Page, PageRequest};
use serde_json::Value;

use crate::{
    failure::Failure,
    output::{List, Output, pages::ListPrinter},
};

/// How many rows a table on a terminal has by default.
const TERMINAL_ROWS: u32 = 100;

/// The part of a list to show.
#[derive(Args, Clone, Debug)]
pub(crate) struct Paging {
    /// Maximum number of items, up to 1000 [default: all; 100 in a table on a terminal]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    #[arg(allow_negative_numbers = true)]
    pub(crate) limit: Option<u32>,
    /// Continue after the page that printed this cursor
    #[arg(long, value_name = "CURSOR")]
    pub(crate) cursor: Option<String>,
    /// List all items, also in a table on a terminal
    #[arg(long, conflicts_with_all = ["limit", "cursor"])]
    pub(crate) all: bool,
}

impl Paging {
    /// These options for output that is no table, and so is complete on a terminal, too.
    pub(crate) fn without_default_limit(&self) -> Self {
        Self { all: true, ..self.clone() }
    }

    /// How many items to show; `None` for all.
    pub(crate) fn max_items(&self, out: &Output) -> Option<u32> {
        self.limit.or((!self.all && out.is_text_on_terminal()).then_some(TERMINAL_ROWS))
    }

    /// The request whose execution `--explain` shows.
    pub(crate) fn first_page(&self) -> PageRequest {
        PageRequest { limit: self.limit.unwrap_or(TERMINAL_ROWS), cursor: self.cursor.clone().unwrap_or_default() }
    }

    /// The pages with the selected items. `fetch` reads one page.
    pub(crate) fn pages<T, F, R>(&self, out: &Output, fetch: F) -> Pages<F>
    where
        F: Fn(PageRequest) -> R,
        R: Future<Output = meshstore_api::Result<Page<T>>>,
    {
        Pages { fetch, cursor: Some(self.cursor.clone().unwrap_or_default()), remaining: self.max_items(out) }
    }

    /// Prints the selected items as they arrive. `object` renders an item as JSON, and `row` as a row under `columns`.
    pub(crate) async fn print<T, R>(
        &self,
        out: &Output,
        columns: &[&str],
        fetch: impl Fn(PageRequest) -> R,
        object: impl Fn(&T) -> Value,
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), Failure>
    where
        R: Future<Output = meshstore_api::Result<Page<T>>>,
    {
        let mut pages = self.pages(out, fetch);
        let mut printer = ListPrinter::new(out);
        while let Some(page) = pages.next().await? {
            printer.print(columns, List::of(&page, &object, &row))?;
        }
        printer.finish()
    }
}

/// Follows the cursors of a list, until it ends or the limit is reached.
pub(crate) struct Pages<F> {
    fetch: F,
    /// `None` after the last page.
    cursor: Option<String>,
    /// `None` if there is no limit.
    remaining: Option<u32>,
}

impl<F> Pages<F> {
    /// The next page; `None` after the last. The last page has a cursor if the list goes on beyond the limit.
    pub(crate) async fn next<T, R>(&mut self) -> meshstore_api::Result<Option<Page<T>>>
    where
        F: Fn(PageRequest) -> R,
        R: Future<Output = meshstore_api::Result<Page<T>>>,
    {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let count = |items: usize| u32::try_from(items).unwrap_or(u32::MAX);
        let limit = self.remaining.unwrap_or_else(|| count(limits::PAGE_MAX));
        let page = (self.fetch)(PageRequest { limit, cursor }).await?;
        self.remaining = self.remaining.map(|remaining| remaining.saturating_sub(count(page.items.len())));
        if !page.next_cursor.is_empty() && self.remaining != Some(0) {
            self.cursor = Some(page.next_cursor.clone());
        }
        Ok(Some(page))
    }
}
