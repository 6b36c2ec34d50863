//! Searches of callers over gRPC.

use meshstore_api::{Result, limits};
use meshstore_core::View;
use meshstore_node::Node;

use super::{Call, load_limits::Part};
use crate::operations::{
    search::{ATTEMPT_BYTES, attempt},
    searches::{Purpose, Searches},
};

impl Call {
    /// Runs a search to its end.
    pub(super) async fn search<T: Send + 'static>(
        &self,
        node: &Node,
        (view, searches): (View, &Searches),
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.reserve_answer(ATTEMPT_BYTES).await?;
        if let Some(found) = attempt(&view, &search) {
            return found;
        }
        // A search holds nothing while it waits for its turn.
        self.memory.count(Part::Answer, 0);
        let turn = searches.begin(Purpose::Read, &self.principal, self.deadline).await?;
        self.reserve_answer(limits::SORT_BYTES + limits::ANSWER_BYTES).await?;
        let found = turn.finish(node.executor(), view, search).await;
        self.memory.count(Part::Answer, limits::ANSWER_BYTES);
        found
    }

    /// Searches for a page, and keeps its revision readable if there is a next one. `next` returns the cursor of the next page.
    pub(super) async fn search_page<T: Send + 'static>(
        &self,
        node: &Node,
        (view, searches): (View, &Searches),
        search: impl Fn(&View) -> Result<T> + Send + 'static,
        next: impl Fn(&T) -> &str,
    ) -> Result<T> {
        let page = self.search(node, (view.clone(), searches), search).await?;
        if !next(&page).is_empty() {
            node.keep_for_pages(&view);
        }
        Ok(page)
    }
}
