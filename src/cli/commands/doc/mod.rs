//! `meshstore doc`: documents of the data broker.

mod aggregate;
mod bulk;
mod insert;
mod insert_report;

use clap::{Args, Subcommand};
use meshstore_client::{Document, Documents, FindAndUpdate, HistoryTarget, Modification, Modified, PageRequest};
use serde_json::{Value as Json, json};

use crate::{
    failure::Failure,
    input::{
        self,
        at::At,
        options::TransactionArgs,
        paging::Paging,
        projection::{ProjectionArgs, name},
        sort_order::parse_fields,
    },
    output::{self, explain, time},
    session::Session,
};

const HELP: &str = "\
COLLECTION is SERVICE.COLLECTION, or only COLLECTION for one that belongs to your service (see --service). \
DOCUMENT, FILTER and UPDATE are JSON, or written as in mongosh; they can also be read from a file with @FILE, or from standard input with -.

Filters have the syntax of MongoDB:
  {\"status\": \"open\", \"price\": {\"$gte\": 10}, \"name\": {\"$regex\": \"^A\"}}
  {\"$or\": [{\"tags\": \"new\"}, {\"count\": 0}]}
  {name: /^ford/i, at: {$gte: ISODate('2026-01-01')}}

Full-text search needs a text index, and returns the best matches first:
  {\"$text\": {\"$search\": \"coffee \\\"dark roast\\\" -milk espre*\"}}";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct Doc {
    /// Act as this service [default: your own service, or an operator of the cluster if you are not a service]
    #[arg(long, global = true, default_value = "", hide_default_value = true, value_name = "SERVICE")]
    service: String,
    #[command(flatten)]
    pub(crate) transaction_args: TransactionArgs,
    #[command(subcommand)]
    command: Command,
}

/// The collection.
#[derive(Args, Clone, Debug)]
struct CollectionArg {
    /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
    collection: String,
}

/// Options for changes that are too large for one transaction.
#[derive(Args, Clone, Debug)]
struct Batches {
    /// Process any number of documents in batches, in the order of their IDs. Each batch is its own transaction: if
    /// one fails, earlier ones stay in effect
    #[arg(long)]
    in_batches: bool,
    /// Continue after this ID, where an earlier run with --in-batches stopped
    #[arg(long, value_name = "ID", requires = "in_batches", default_value = "", hide_default_value = true)]
    after: String,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Insert documents from JSON, CSV or TSV
    #[command(
        visible_alias = "import",
        after_help = "\
            Several documents are inserted together or not at all. With --lines, and from CSV and TSV, they are \
            inserted in parts of up to 1000 documents and 1 MiB, each completely or not at all. This reads the output of \
            mongoexport, and that of `meshstore doc find` with --raw, --csv or --tsv.\n\n\
            Examples:\n  \
            meshstore doc insert shop.orders '{\"item\": \"tea\", \"count\": 2}'\n  \
            meshstore doc insert shop.orders @order.json\n  \
            jq -c '.[]' orders.json | meshstore doc insert shop.orders --lines -\n  \
            meshstore doc insert shop.orders --lines @orders.jsonl\n  \
            meshstore doc insert shop.orders @orders.csv --type zip=string --dry-run"
    )]
    Insert {
        #[command(flatten)]
        target: CollectionArg,
        #[command(flatten)]
        insert: insert::Insert,
    },
    /// Show a document by its ID
    #[command(after_help = "Example:\n  meshstore doc get shop.orders 01KB2M --only item,count")]
    Get {
        #[command(flatten)]
        target: CollectionArg,
        /// ID of the document
        id: String,
        #[command(flatten)]
        projection: ProjectionArgs,
        /// Print only the document's JSON
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        at: At,
    },
    /// Find documents that match a filter
    #[command(after_help = "\
            Dates are compared as plain strings, unless the schema declares the field as `datetime`, or the filter \
            compares it with {\"$date\": \"2026-12-22T17:00:00Z\"}. Then they are compared as points in time.\n\n\
            Examples:\n  \
            meshstore doc find shop.orders '{\"item\": \"tea\"}' --sort -count --limit 10\n  \
            meshstore doc find shop.orders '{\"count\": {\"$gt\": 1}}' --only item --raw\n  \
            meshstore doc find shop.orders --raw > orders.jsonl\n  \
            meshstore doc find shop.orders --csv > orders.csv\n  \
            meshstore doc find shop.orders '{\"item\": \"tea\"}' --explain")]
    Find {
        #[command(flatten)]
        target: CollectionArg,
        /// Filter as JSON, such as '{"item": "tea"}' [default: all documents]
        #[arg(default_value = "", hide_default_value = true)]
        filter: String,
        #[command(flatten)]
        projection: ProjectionArgs,
        /// Fields to sort by, such as item,-at; a minus or `desc` means descending order [default: any order]
        #[arg(long, value_name = "FIELDS", default_value = "", hide_default_value = true, allow_hyphen_values = true)]
        sort: String,
        /// Maximum number of documents, 0 to 1000 [default: all; 100 in a table on a terminal]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=1000))]
        limit: Option<u32>,
        /// Include related documents in `_related`: those that a field refers to, or those that refer to the result
        /// through COLLECTION.FIELD
        #[arg(long = "with", value_name = "RELATIONS", value_delimiter = ',', value_parser = name)]
        related: Vec<String>,
        /// Skip this many documents
        #[arg(long, value_name = "N", default_value_t = 0)]
        skip: u64,
        /// Continue after an earlier page, with the cursor that it printed
        #[arg(long, value_name = "CURSOR", conflicts_with = "skip")]
        cursor: Option<String>,
        /// List all documents, also in a table on a terminal
        #[arg(long, conflicts_with_all = ["limit", "skip", "cursor"])]
        all: bool,
        /// Show how the query is executed instead of its results
        #[arg(long, conflicts_with = "all")]
        explain: bool,
        /// Print only the documents' JSON, one per line
        #[arg(long, conflicts_with_all = ["json", "explain"])]
        raw: bool,
        #[command(flatten)]
        at: At,
    },
    /// Count the documents that match a filter
    #[command(after_help = "Example:\n  meshstore doc count shop.orders '{\"item\": \"tea\"}'")]
    Count {
        #[command(flatten)]
        target: CollectionArg,
        /// Filter as JSON, such as '{"item": "tea"}' [default: all documents]
        #[arg(default_value = "", hide_default_value = true)]
        filter: String,
        #[command(flatten)]
        at: At,
    },
    /// List the distinct values of a field
    #[command(after_help = "Example:\n  meshstore doc distinct shop.orders item '{\"count\": {\"$gt\": 1}}'")]
    Distinct {
        #[command(flatten)]
        target: CollectionArg,
        /// Field whose values are listed
        field: String,
        /// Filter as JSON, to include only some documents [default: all documents]
        #[arg(default_value = "", hide_default_value = true)]
        filter: String,
        #[command(flatten)]
        at: At,
    },
    /// Group, sum and sort documents with an aggregation pipeline
    #[command(after_help = aggregate::HELP)]
    Aggregate {
        #[command(flatten)]
        target: CollectionArg,
        #[command(flatten)]
        aggregate: aggregate::Aggregate,
        #[command(flatten)]
        at: At,
    },
    /// Update the documents that match a filter
    #[command(after_help = "\
            UPDATE contains fields to set, or operators: $set, $setOnInsert, $unset, $rename, $inc, $mul, $min, \
            $max, $currentDate, $push, $addToSet, $pull, $pullAll, $pop. Other fields stay as they are.\n\n\
            Examples:\n  \
            meshstore doc update shop.orders '{\"item\": \"tea\"}' '{\"sold\": true}'\n  \
            meshstore doc update shop.orders '{\"_id\": \"o1\"}' '{\"$inc\": {\"n\": 1}}' --upsert\n  \
            meshstore doc update shop.orders '{}' '{\"$unset\": {\"note\": \"\"}}' --in-batches")]
    Update {
        #[command(flatten)]
        target: CollectionArg,
        /// Filter as JSON; {} for all documents
        filter: String,
        /// Fields to set, or update operators, as JSON
        update: String,
        /// Insert a document if none matches
        #[arg(long, conflicts_with = "in_batches")]
        upsert: bool,
        /// Maximum number of documents, taken in the order of their IDs [default: all that match, which must be at
        /// most 4000]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "in_batches")]
        limit: Option<u64>,
        /// Only if all these documents were last written at this revision
        #[arg(long, value_name = "REVISION", conflicts_with = "in_batches")]
        if_revision: Option<u64>,
        #[command(flatten)]
        batches: Batches,
    },
    /// Update the first document that matches a filter, and show it
    #[command(after_help = "\
            Example:\n  \
            meshstore doc find-and-update shop.jobs --sort at \\\n    \
            '{\"state\": \"new\"}' '{\"state\": \"taken\"}'")]
    FindAndUpdate {
        #[command(flatten)]
        target: CollectionArg,
        /// Filter as JSON; {} for all documents
        filter: String,
        /// Fields to set, or update operators, as JSON
        update: String,
        /// Fields that decide which document is first, such as at or -at [default: by ID]
        #[arg(long, value_name = "FIELDS", default_value = "", hide_default_value = true, allow_hyphen_values = true)]
        sort: String,
        /// Insert a document if none matches
        #[arg(long)]
        upsert: bool,
        /// Show the document as it was before the update
        #[arg(long)]
        before: bool,
    },
    /// Replace a whole document
    #[command(
        after_help = "Example:\n  meshstore doc replace shop.orders o1 '{\"item\": \"coffee\"}' --if-revision 42"
    )]
    Replace {
        #[command(flatten)]
        target: CollectionArg,
        /// ID of the document
        id: String,
        /// New content, a JSON object [default: standard input]
        document: Option<String>,
        /// Insert the document if it does not exist
        #[arg(long)]
        upsert: bool,
        /// Only if the document was last written at this revision
        #[arg(long, value_name = "REVISION")]
        if_revision: Option<u64>,
    },
    /// Delete the documents that match a filter
    #[command(
        after_help = "Examples:\n  meshstore doc delete shop.orders '{\"_id\": \"o1\"}'\n  meshstore doc delete shop.orders '{\"at\": {\"$lt\": \"2025\"}}' --in-batches"
    )]
    Delete {
        #[command(flatten)]
        target: CollectionArg,
        /// Filter as JSON; {} for all documents
        filter: String,
        /// Maximum number of documents, taken in the order of their IDs [default: all that match, which must be at
        /// most 4000]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "in_batches")]
        limit: Option<u64>,
        /// Only if all these documents were last written at this revision
        #[arg(long, value_name = "REVISION", conflicts_with = "in_batches")]
        if_revision: Option<u64>,
        #[command(flatten)]
        batches: Batches,
    },
}

impl Doc {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { service, transaction_args: _, command } = self;
        let read_at = async |CollectionArg { collection }, at: At| {
            let is_relative = !service.is_empty() && !collection.contains('.');
            let name = if is_relative { format!("{service}.{collection}") } else { collection.clone() };
            Ok::<_, Failure>(
                at.reader(session, HistoryTarget::Collection(name)).await?.broker(&service).collection(collection),
            )
        };
        let write =
            |target: CollectionArg| Ok::<_, Failure>(session.writer()?.broker(&service).collection(target.collection));
        match command {
            Command::Insert { target, insert } => insert.run(session, &service, &target.collection).await,
            Command::Get { target, id, projection, raw, at } => {
                let projection = projection.fields()?;
                let document = read_at(target, at).await?.get_fields(&id, projection.only, projection.without).await?;
                match raw {
                    true => session.out.json_text(&format!("{}\n", document.json)),
                    false => session.out.print(&object(&document), || lines_of(&document)),
                }
            }
            Command::Find { target, filter, projection, sort, related, limit, skip, cursor, all, explain, raw, at } => {
                let projection = projection.fields()?;
                let query = read_at(target, at)
                    .await?
                    .find_text(input::mongosh("filter", &filter)?)
                    .only(projection.only)
                    .without(projection.without);
                let query = query.sort(parse_fields(&sort)?).with_related(related);
                let paging = Paging { limit, cursor, all };
                if raw || session.out.table.is_some() {
                    let query = query.skip(skip).cursor(paging.cursor.unwrap_or_default());
                    return bulk::write(session, query, paging.limit).await;
                }
                let page_query = |PageRequest { limit, cursor }| {
                    let skip = if cursor.is_empty() { skip } else { 0 };
                    query.clone().limit(limit).skip(skip).cursor(cursor)
                };
                if explain {
                    let explanation = page_query(paging.first_page()).explain().await?.explanation;
                    return explain::print(&session.out, &explanation, "documents");
                }
                let columns = ["id", "document", "changed", "owner"];
                paging.print(&session.out, &columns, |page| page_query(page).page(), object, row).await
            }
            Command::Count { target, filter, at } => {
                let count = read_at(target, at).await?.count_text(input::mongosh("filter", &filter)?).await?;
                session.out.print(&json!({ "count": count }), || count.to_string())
            }
            Command::Distinct { target, field, filter, at } => {
                let values =
                    read_at(target, at).await?.distinct_text(&field, input::mongosh("filter", &filter)?).await?;
                let parsed: Vec<Json> = values.iter().map(|value| output::parsed(value)).collect();
                session.out.print(&json!({ "values": parsed }), || values.join("\n"))
            }
            Command::Aggregate { target, aggregate, at } => {
                aggregate.run(&session.out, &read_at(target, at).await?).await
            }
            Command::Update { target, filter, update, upsert, limit, if_revision, batches } => {
                let filter = input::mongosh("filter", &filter)?;
                let update = input::mongosh("update", &update)?;
                let new_id = String::new();
                let limit = limit.unwrap_or_default();
                let modification = Modification { filter, update, upsert, new_id, limit, if_revision };
                self::update(session, &write(target)?, modification, batches).await
            }
            Command::FindAndUpdate { target, filter, update, sort, upsert, before } => {
                let filter = input::mongosh("filter", &filter)?;
                let update = input::mongosh("update", &update)?;
                let modification = Modification { filter, update, upsert, ..Modification::default() };
                let request = FindAndUpdate { modification, sort: parse_fields(&sort)?, before };
                match write(target)?.find_and_update(request).await? {
                    Some(document) => session.out.print(&object(&document), || lines_of(&document)),
                    None => session.out.print(&Json::Null, || "none".into()),
                }
            }
            Command::Replace { target, id, document, upsert, if_revision } => {
                let document = input::mongosh("document", &input::or_stdin(document)?)?;
                session.out.written(write(target)?.replace_json(&id, document, if_revision, upsert).await?)
            }
            Command::Delete { target, filter, limit, if_revision, batches } => {
                delete(session, &write(target)?, input::mongosh("filter", &filter)?, limit, if_revision, batches).await
            }
        }
    }
}

async fn update(
    session: &Session,
    documents: &Documents,
    modification: Modification,
    batches: Batches,
) -> Result<(), Failure> {
    if batches.in_batches {
        let all = documents.in_batches_text(&modification.filter)?.after(batches.after);
        let change = |progress| all.update_text(&modification.update, progress);
        return bulk::in_batches(session, "changed", change).await;
    }
    let Modified { matched, modified, upserted_id } = documents.modify(modification).await?;
    let json = json!({ "matched": matched, "modified": modified, "upserted_id": upserted_id });
    session.out.print(&json, || match upserted_id.as_str() {
        "" => format!("{matched} matched, {modified} changed"),
        id => format!("none matched, so {id} was inserted"),
    })
}

async fn delete(
    session: &Session,
    documents: &Documents,
    filter: String,
    limit: Option<u64>,
    if_revision: Option<u64>,
    batches: Batches,
) -> Result<(), Failure> {
    if batches.in_batches {
        let all = documents.in_batches_text(&filter)?.after(batches.after);
        return bulk::in_batches(session, "deleted", |progress| all.delete(progress)).await;
    }
    let deleted = documents.delete_json(filter, limit.unwrap_or_default(), if_revision).await?;
    session.out.print(&json!({ "deleted": deleted }), || format!("{deleted} deleted"))
}

pub(crate) fn object(document: &Document) -> Json {
    let Document { id, json, created_at_ms, updated_at_ms, revision, version, owner, score_millionths } = document;
    let mut object = json!({
        "id": id, "document": output::parsed(json), "created_at_ms": created_at_ms, "updated_at_ms": updated_at_ms,
        "revision": revision, "version": version, "owner": owner,
    });
    if *score_millionths > 0
        && let Some(members) = object.as_object_mut()
    {
        members.insert("score_millionths".into(), json!(score_millionths));
    }
    object
}

fn lines_of(document: &Document) -> String {
    let Document { id, json, created_at_ms, updated_at_ms, revision, version, owner, .. } = document;
    output::fields(&[
        ("id", id.to_owned()),
        ("document", json.to_owned()),
        ("owner", owner.to_owned()),
        ("created", time(*created_at_ms)),
        ("changed", format!("{} (revision {revision}, version {version})", time(*updated_at_ms))),
    ])
}

fn row(document: &Document) -> Vec<String> {
    vec![
        output::cell(&document.id),
        output::cell(&document.json),
        time(document.updated_at_ms),
        output::cell(&document.owner),
    ]
}
