//! Reading lists that consist of several pages.

use meshstore_api::{Error, Result, limits};

use crate::{Page, PageRequest};

/// How often a list is started, if the revision that it shows can no longer be read before the last page.
pub(crate) const MOST_STARTS: u32 = 3;

/// Reads all items of a list, at one revision. `page` reads one page.
pub(crate) async fn all<T, F>(page: impl Fn(PageRequest) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    begun((MOST_STARTS, usize::MAX), page).await
}

/// Reads the first items of a list, at most `wanted`, at one revision.
pub(crate) async fn first<T, F>(wanted: usize, page: impl Fn(PageRequest) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    begun((MOST_STARTS, wanted), page).await
}

/// Reads all items after a cursor. Such a list cannot be restarted at a newer revision, since the items before the cursor are
/// not part of it.
pub(crate) async fn once<T, F>(page: impl Fn(PageRequest) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    begun((1, usize::MAX), page).await
}

/// Reads a page with as many items as were requested, if there are enough. A single answer may hold fewer if they are large.
pub(crate) async fn whole<T, F>(wanted: PageRequest, page: impl Fn(PageRequest) -> F) -> Result<Page<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    let limit = if wanted.limit == 0 { limits::PAGE_DEFAULT } else { wanted.limit as usize };
    let mut whole = page(wanted).await?;
    while !whole.next_cursor.is_empty() && whole.items.len() < limit {
        let left = u32::try_from(limit - whole.items.len()).unwrap_or(u32::MAX);
        let next = page(PageRequest { limit: left, cursor: whole.next_cursor }).await?;
        whole.items.extend(next.items);
        whole.next_cursor = next.next_cursor;
    }
    Ok(whole)
}

async fn begun<T, F>((most, wanted): (u32, usize), page: impl Fn(PageRequest) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    let mut items = Vec::new();
    let mut cursor = String::new();
    let mut starts = 1;
    loop {
        // An answer may hold fewer items than requested.
        let left = wanted.saturating_sub(items.len()).min(limits::PAGE_MAX);
        let limit = u32::try_from(left).unwrap_or(u32::MAX);
        match page(PageRequest { limit, cursor }).await {
            Ok(mut next) => {
                items.append(&mut next.items);
                cursor = next.next_cursor;
                if cursor.is_empty() || items.len() >= wanted {
                    return Ok(items);
                }
            }
            Err(Error::ViewTooOld { .. }) if starts < most => {
                starts += 1;
                items.clear();
                cursor = String::new();
            }
            Err(error) => return Err(error),
        }
    }
}
