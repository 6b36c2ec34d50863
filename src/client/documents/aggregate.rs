//! Aggregation pipelines over the documents of a collection.

use meshstore_api::{
    Result,
    model::query::Explanation,
    proto::{convert::expected, v1},
};
use serde::Serialize;

use super::{CollectionName, Documents};
use crate::{
    Page,
    json::{self, Json},
    pages,
};

impl Documents {
    /// Runs one of MongoDB's aggregation pipelines on a node, at one revision, and returns all its results.
    ///
    /// ```no_run
    /// # async fn example(orders: meshstore::client::Documents) -> meshstore::Result<()> {
    /// let pipeline = serde_json::json!([{"$group": {"_id": "$item", "sold": {"$sum": "$count"}}}, {"$sort": {"sold": -1}}]);
    /// for total in orders.aggregate(&pipeline).await? {
    ///     println!("{}", total.parse::<serde_json::Value>()?["sold"]);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The order of the fields in a `$sort` matters. `json!` keeps it only with serde_json's feature `preserve_order`; without
    /// that, use [`aggregate_text`](Self::aggregate_text).
    ///
    /// Errors: `InvalidArgument` naming the stage; `NotFound` if the collection does not exist; `PermissionDenied`; `Refused` if
    /// its groups and sorts need too much memory.
    pub async fn aggregate(&self, pipeline: &(impl Serialize + ?Sized)) -> Result<Vec<Json>> {
        self.aggregate_text(&json::text("pipeline", pipeline)?).await
    }

    /// Like [`aggregate`](Self::aggregate), with the pipeline as JSON text.
    pub async fn aggregate_text(&self, pipeline: &str) -> Result<Vec<Json>> {
        pages::all(|page| async move {
            let response =
                self.client().read(v1::AggregateRequest { cursor: page.cursor, ..self.aggregation(pipeline) }).await?;
            let items = response.documents_json.into_iter().map(Json::of).collect();
            Ok(Page {
                items,
                next_cursor: response.next_cursor,
                revision: expected("header", response.header)?.revision,
            })
        })
        .await
    }

    /// Runs a pipeline, given as JSON text, and returns how its documents were found. Errors: as for [`aggregate`](Self::aggregate).
    pub async fn explain_aggregate(&self, pipeline: &str) -> Result<Explanation> {
        let response = self.client().read(v1::AggregateRequest { explain: true, ..self.aggregation(pipeline) }).await?;
        expected("explanation", response.explanation)?.try_into()
    }

    fn aggregation(&self, pipeline: &str) -> v1::AggregateRequest {
        let CollectionName { service, collection } = self.name();
        v1::AggregateRequest { service, collection, pipeline_json: pipeline.into(), ..Default::default() }
    }
}
