//! `--limit`, `--cursor` and `--all`: which part of a list a command fetches.

use clap::Args;

/// The part of a list to show.
#[derive(Args, Clone, Debug)]
pub(crate) struct Part {
    /// Maximum number of items, up to 1000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    #[arg(allow_negative_numbers = true)]
    limit: u32,
    /// Continue after the page that printed this cursor
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<String>,
    /// List all items, however many pages there are
    #[arg(long, conflicts_with_all = ["limit", "cursor"])]
    pub(crate) all: bool,
}

impl Part {
    /// Fetches the part: all items with `every`, or one page with `page`. Returns the items, the cursor of the next
    /// page, and the revision of the page.
    pub(crate) async fn of<T>(
        &self,
        every: impl Future<Output = meshstore_api::Result<Vec<T>>>,
        page: impl Future<Output = meshstore_api::Result<meshstore_client::Page<T>>>,
    ) -> meshstore_api::Result<(Vec<T>, String, Option<u64>)> {
        part(self.all, every, page).await
    }

    pub(crate) fn request(&self) -> meshstore_client::PageRequest {
        meshstore_client::PageRequest { limit: self.limit, cursor: self.cursor.clone().unwrap_or_default() }
    }
}

/// See [`Part::of`].
pub(crate) async fn part<T>(
    all: bool,
    every: impl Future<Output = meshstore_api::Result<Vec<T>>>,
    page: impl Future<Output = meshstore_api::Result<meshstore_client::Page<T>>>,
) -> meshstore_api::Result<(Vec<T>, String, Option<u64>)> {
    if all {
        return Ok((every.await?, String::new(), None));
    }
    let meshstore_client::Page { items, next_cursor, revision } = page.await?;
    Ok((items, next_cursor, Some(revision)))
}
