//! Pagination: follows cursors to read a list that takes several requests.

use meshstore_api::{Error, Result, limits};

use crate::{Page, PageRequest};

/// Limit on the attempts to read a list. It is restarted when its revision expires (`ViewTooOld`) before the last page.
pub(crate) const MAX_LIST_ATTEMPTS: u32 = 3;

/// Reads all items of a list, at one revision. `fetch_page` reads one page.
pub(crate) async fn all<T, F>(fetch_page: impl Fn(PageRequest) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    collect(String::new(), usize::MAX, fetch_page).await
}

/// Reads a page with as many items as were requested, if there are enough. A single response may hold fewer if they are large.
pub(crate) async fn fill<T, F>(request: PageRequest, fetch_page: impl Fn(PageRequest) -> F) -> Result<Page<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    let limit = if request.limit == 0 { limits::PAGE_DEFAULT } else { request.limit as usize };
    let mut page = fetch_page(request).await?;
    while !page.next_cursor.is_empty() && page.items.len() < limit {
        let missing = u32::try_from(limit - page.items.len()).unwrap_or(u32::MAX);
        let next = fetch_page(PageRequest { limit: missing, cursor: page.next_cursor }).await?;
        page.items.extend(next.items);
        page.next_cursor = next.next_cursor;
    }
    Ok(page)
}

/// Reads up to `max_items` items after `cursor`, at one revision. Only a list that is read from its start (an empty cursor) is
/// restarted after `ViewTooOld`, since a cursor belongs to its revision.
pub(crate) async fn collect<T, F>(
    mut cursor: String,
    max_items: usize,
    fetch_page: impl Fn(PageRequest) -> F,
) -> Result<Vec<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    let mut items = Vec::new();
    let max_attempts = if cursor.is_empty() { MAX_LIST_ATTEMPTS } else { 1 };
    let mut attempts = 1;
    loop {
        // A response may hold fewer items than requested.
        let missing = max_items.saturating_sub(items.len()).min(limits::PAGE_MAX);
        let limit = u32::try_from(missing).unwrap_or(u32::MAX);
        match fetch_page(PageRequest { limit, cursor }).await {
            Ok(mut next) => {
                items.append(&mut next.items);
                cursor = next.next_cursor;
                if cursor.is_empty() || items.len() >= max_items {
                    return Ok(items);
                }
            }
            Err(Error::ViewTooOld { .. }) if attempts < max_attempts => {
                attempts += 1;
                items.clear();
                cursor = String::new();
            }
            Err(error) => return Err(error),
        }
    }
}
