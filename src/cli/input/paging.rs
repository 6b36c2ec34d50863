//! Cursor pagination: `--limit`, `--cursor` and `--all` select the part of a list that a command fetches.

use clap::Args;

/// The part of a list to show.
#[derive(Args, Clone, Debug)]
pub(crate) struct Paging {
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

impl Paging {
    /// Fetches all items or one page, as the options say.
    pub(crate) async fn fetch<T>(
        &self,
        all_items: impl Future<Output = meshstore_api::Result<Vec<T>>>,
        page: impl Future<Output = meshstore_api::Result<meshstore_client::Page<T>>>,
    ) -> meshstore_api::Result<Listing<T>> {
        fetch_listing(self.all, all_items, page).await
    }

    pub(crate) fn request(&self) -> meshstore_client::PageRequest {
        meshstore_client::PageRequest { limit: self.limit, cursor: self.cursor.clone().unwrap_or_default() }
    }
}

/// One page of a list, or the whole list.
pub(crate) struct Listing<T> {
    pub(crate) items: Vec<T>,
    /// Empty after the last page.
    pub(crate) next_cursor: String,
    /// The revision of the page; `None` for a whole list.
    pub(crate) revision: Option<u64>,
}

impl<T> Listing<T> {
    pub(crate) fn complete(items: Vec<T>) -> Self {
        Self { items, next_cursor: String::new(), revision: None }
    }
}

/// Awaits `all_items` if `all` is set, and otherwise `page`.
pub(crate) async fn fetch_listing<T>(
    all: bool,
    all_items: impl Future<Output = meshstore_api::Result<Vec<T>>>,
    page: impl Future<Output = meshstore_api::Result<meshstore_client::Page<T>>>,
) -> meshstore_api::Result<Listing<T>> {
    if all {
        return Ok(Listing::complete(all_items.await?));
    }
    let meshstore_client::Page { items, next_cursor, revision } = page.await?;
    Ok(Listing { items, next_cursor, revision: Some(revision) })
}
