//! Runs the cases on the npm package: each call of `Storage` becomes a call of its throwing form, in a Node.js process.
//!
//! `MESHSTORE_JAVASCRIPT` names the folder of the built package (`clients/javascript/check` builds it).

#[path = "../../../clients/javascript/tests/contract/child.rs"]
mod child;
#[path = "../../../clients/javascript/tests/contract/wire.rs"]
mod wire;

use std::{collections::BTreeMap, env, sync::Arc, time::Duration};

use meshstore::{Result, backends::Loopback, contract::*};
use meshstore_test_support::skip;
use serde_json::{Value as Json, json};

use self::{child::Package, wire::*};
use super::{Through, storage_tests};
use crate::contract::harness::{Case, block_on};

storage_tests!(memory, cases::all_namespaces_are_cleared_at_once);
storage_tests!(cluster, cases::all_namespaces_are_cleared_at_once);
storage_tests!(browser_entry, cases::all_namespaces_are_cleared_at_once);

/// The package treats `file` and `sqlite` like `memory`, and its own tests compare their responses.
fn memory(case: Case<Through>) {
    block_on(run_on("meshstore", json!({ "backend": "memory" }), case));
}

fn cluster(case: Case<Through>) {
    block_on(run_on_a_node("meshstore", case));
}

fn browser_entry(case: Case<Through>) {
    block_on(run_on_a_node("meshstore/browser", case));
}

async fn run_on(entry: &str, options: Json, case: Case<Through>) {
    match env::var_os("MESHSTORE_JAVASCRIPT") {
        Some(folder) => case(&Through(Arc::new(Package::start(folder.as_ref(), entry, &options)))).await,
        None => skip("MESHSTORE_JAVASCRIPT does not name the built npm package"),
    }
}

async fn run_on_a_node(entry: &str, case: Case<Through>) {
    let home = tempfile::tempdir().unwrap();
    let node = Loopback::open(home.path()).await.unwrap();
    run_on(entry, json!({ "backend": "cluster", "addresses": [node.endpoint()], "deadlineMs": 60_000 }), case).await;
    node.close().await.unwrap();
}

/// The Node.js process starts the server. That these backends refuse history and indexes is shown by the package's own tests.
mod databases {
    use super::{Arc, Package, env, json, skip};
    use crate::contract::storage::{self, Through, general_cases};

    /// The cases share a server, which takes longer to start than they take to run.
    macro_rules! run_in_turn {
        ($storage:ident: $($module:ident::$case:ident,)+) => {
            $(
                println!("{}", stringify!($case));
                Box::pin(storage::$module::$case(&$storage)).await;
            )+
        };
    }

    async fn run_on(server: &str) {
        let (Some(folder), Some(_)) = (env::var_os("MESHSTORE_JAVASCRIPT"), env::var_os("MESHSTORE_DATABASES")) else {
            return skip("the backends on databases are tested by `scripts/test databases`");
        };
        let package = Package::start(folder.as_ref(), "meshstore", &json!({ "server": server }));
        let backend = Through(Arc::new(package));
        general_cases!(run_in_turn backend);
        storage::cases::all_namespaces_are_cleared_at_once(&backend).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn postgresql() {
        run_on("postgresql").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mongodb() {
        run_on("mongodb").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn redis() {
        run_on("redis").await;
    }
}

fn values(namespace: &str, transaction: Option<&str>) -> Json {
    json!({ "handle": "values", "namespace": namespace, "transactionId": transaction })
}

fn namespaces(transaction: Option<&str>) -> Json {
    json!({ "handle": "namespaces", "transactionId": transaction })
}

fn transactions() -> Json {
    json!({ "handle": "transactions" })
}

/// The package does not accept the empty name for the default namespace.
fn or_default(name: &str) -> &str {
    if name.is_empty() { "default" } else { name }
}

/// The handle of the namespace that `$options` names.
macro_rules! at {
    ($options:ident) => {
        values(&$options.namespace, $options.transaction.as_deref())
    };
}

impl Package {
    async fn search(&self, method: &str, filter: Filter, options: QueryOptions) -> Result<Json> {
        let QueryOptions { ref sort, limit, offset, ref cursor, include_metadata, .. } = options;
        let arguments = json!({
            "sort": from_sort(sort), "limit": limit, "offset": bigint(offset), "cursor": cursor,
            "includeMetadata": include_metadata,
        });
        self.call(at!(options), method, json!([from_filter(filter), arguments])).await
    }

    async fn revision(&self, on: Json, method: &str, parameters: Json) -> Result<u64> {
        Ok(number(&self.call(on, method, parameters).await?))
    }
}

#[async_trait]
impl Storage for Package {
    fn properties(&self) -> Properties {
        let supports = |property: &str| self.properties[property] == true;
        Properties {
            supports_transactions: supports("supportsTransactions"),
            supports_query: supports("supportsQuery"),
            supports_indexes: supports("supportsIndexes"),
            supports_metadata: supports("supportsMetadata"),
            is_durable: supports("isDurable"),
        }
    }

    async fn get(&self, key: &str, options: GetOptions) -> Result<Entry> {
        let as_of = options.as_of_revision.map(bigint);
        let arguments = json!({ "includeMetadata": options.include_metadata, "asOfRevision": as_of });
        Ok(entry(&self.call(at!(options), "getEntry", json!([key, arguments])).await?))
    }

    async fn set(&self, key: &str, value: Value, options: SetOptions) -> Result<Saved> {
        let metadata = options.metadata.as_deref().map(json_text);
        let condition = options.condition.map(from_condition);
        let arguments = json!({ "metadata": metadata, "overwrite": options.overwrite, "condition": condition });
        Ok(saved(&self.call(at!(options), "set", json!([key, from_value(&value), arguments])).await?))
    }

    async fn delete(&self, key: &str, options: DeleteOptions) -> Result<bool> {
        let arguments = json!({ "condition": options.condition.map(from_condition) });
        Ok(self.call(at!(options), "delete", json!([key, arguments])).await? == true)
    }

    async fn has(&self, key: &str, options: HasOptions) -> Result<bool> {
        Ok(self.call(at!(options), "has", json!([key])).await? == true)
    }

    async fn get_many(&self, keys: Vec<String>, options: GetManyOptions) -> Result<(Vec<Entry>, Vec<String>)> {
        let arguments =
            json!({ "includeMetadata": options.include_metadata, "revision": options.revision.map(bigint) });
        let response = self.call(at!(options), "getEntries", json!([keys, arguments])).await?;
        Ok((list(&response["entries"], entry), list(&response["missing"], text)))
    }

    async fn set_many(&self, entries: Vec<SetEntry>, options: SetManyOptions) -> Result<Vec<SetResult>> {
        self.set_expiring(entries.into_iter().map(Expiring::never).collect(), options).await
    }

    async fn set_expiring(&self, entries: Vec<Expiring<SetEntry>>, options: SetManyOptions) -> Result<Vec<SetResult>> {
        let entries: Vec<Json> = entries.iter().map(from_set_entry).collect();
        let metadata = options.metadata.as_deref().map(json_text);
        let arguments = json!({ "metadata": metadata, "overwrite": options.overwrite, "perKey": options.per_key });
        let response = self.call(at!(options), "setMany", json!([entries, arguments])).await?;
        Ok(list(&response, |one| SetResult {
            key: text(&one["key"]),
            version: number(&one["version"]),
            error: text(&one["error"]),
        }))
    }

    async fn time_to_live(&self, keys: Vec<String>, options: TimeToLiveOptions) -> Result<BTreeMap<String, Duration>> {
        let mut remaining = BTreeMap::new();
        for key in keys {
            if let Some(ms) = self.call(at!(options), "timeToLive", json!([key])).await?.as_u64() {
                remaining.insert(key, Duration::from_millis(ms));
            }
        }
        Ok(remaining)
    }

    async fn increment(&self, key: &str, by: &str, options: IncrementOptions) -> Result<Value> {
        let arguments = json!({ "ttlMs": options.ttl.map(milliseconds) });
        let sum = self.call(at!(options), "increment", json!([key, json_text(by), arguments])).await?;
        Ok(Value::Json(text(&sum["$json"])))
    }

    async fn delete_many(&self, deletions: Vec<Deletion>, options: DeleteManyOptions) -> Result<Vec<DeleteResult>> {
        let deletion = |one: Deletion| json!({ "key": one.key, "condition": one.condition.map(from_condition) });
        let deletions: Vec<Json> = deletions.into_iter().map(deletion).collect();
        let response = self.call(at!(options), "deleteMany", json!([deletions, { "perKey": options.per_key }])).await?;
        Ok(list(&response, |one| DeleteResult {
            key: text(&one["key"]),
            deleted: one["deleted"] == true,
            error: text(&one["error"]),
        }))
    }

    async fn list(&self, options: ListOptions) -> Result<Page<String>> {
        let ListOptions { ref pattern, limit, offset, ref cursor, keep_revision, .. } = options;
        let arguments = json!({
            "pattern": pattern, "limit": limit, "offset": bigint(offset), "cursor": cursor,
            "keepRevision": keep_revision,
        });
        Ok(page(&self.call(at!(options), "listPage", json!([arguments])).await?, text))
    }

    async fn query(&self, filter: Filter, options: QueryOptions) -> Result<Page<Entry>> {
        Ok(page(&self.search("queryPage", filter, options).await?, entry))
    }

    async fn explain(&self, filter: Filter, options: QueryOptions) -> Result<Found> {
        Ok(found(&self.search("explain", filter, options).await?))
    }

    async fn create_index(&self, namespace: &str, name: &str, fields: Vec<SortField>) -> Result<u64> {
        self.revision(values(namespace, None), "createIndex", json!([name, from_sort(&fields)])).await
    }

    async fn drop_index(&self, namespace: &str, name: &str) -> Result<u64> {
        self.revision(values(namespace, None), "dropIndex", json!([name])).await
    }

    async fn list_indexes(&self, namespace: &str) -> Result<Vec<Index>> {
        Ok(list(&self.call(values(namespace, None), "listIndexes", json!([])).await?, index))
    }

    async fn count(&self, options: CountOptions) -> Result<u64> {
        Ok(number(&self.call(at!(options), "count", json!([options.filter.map(from_filter)])).await?))
    }

    async fn create_namespace(&self, name: &str, options: CreateNamespaceOptions) -> Result<u64> {
        let NamespaceSettings { history, max_entries, max_bytes } = options.settings;
        let metadata = options.metadata.as_deref().map(json_text);
        let arguments =
            json!({ "metadata": metadata, "history": history, "maxEntries": max_entries, "maxBytes": max_bytes });
        self.revision(namespaces(options.transaction.as_deref()), "create", json!([name, arguments])).await
    }

    async fn modify_namespace(&self, name: &str, change: NamespaceChange) -> Result<u64> {
        let NamespaceChange { metadata, history, max_entries, max_bytes } = change;
        let metadata = metadata.as_deref().map(json_text);
        let arguments =
            json!({ "metadata": metadata, "history": history, "maxEntries": max_entries, "maxBytes": max_bytes });
        self.revision(namespaces(None), "modify", json!([or_default(name), arguments])).await
    }

    async fn delete_namespace(&self, name: &str, options: DeleteNamespaceOptions) -> Result<u64> {
        self.revision(namespaces(None), "delete", json!([or_default(name), { "recursive": options.recursive }])).await
    }

    async fn show_namespace(&self, name: &str) -> Result<Namespace> {
        Ok(namespace(&self.call(namespaces(None), "show", json!([or_default(name)])).await?))
    }

    async fn list_namespaces(&self, request: PageRequest) -> Result<Page<Namespace>> {
        let arguments = json!({ "limit": (request.limit > 0).then_some(request.limit), "cursor": request.cursor });
        Ok(page(&self.call(namespaces(None), "listPage", json!([arguments])).await?, namespace))
    }

    async fn get_metadata(&self, key: &str, options: GetMetadataOptions) -> Result<Metadata> {
        Ok(metadata(&self.call(at!(options), "getMetadata", json!([key])).await?))
    }

    async fn set_metadata(&self, key: &str, metadata: &str, options: SetMetadataOptions) -> Result<u64> {
        let arguments =
            json!({ "merge": options.merge, "ifMetadataRevision": options.if_attributes_revision.map(bigint) });
        self.revision(at!(options), "setMetadata", json!([key, json_text(metadata), arguments])).await
    }

    async fn history(&self, key: &str, options: HistoryOptions) -> Result<Vec<Version>> {
        Ok(list(&self.call(at!(options), "history", json!([key])).await?, version))
    }

    async fn restore(&self, key: &str, as_of_revision: u64, options: RestoreOptions) -> Result<Saved> {
        let arguments = json!({ "condition": options.condition.map(from_condition) });
        Ok(saved(&self.call(at!(options), "restore", json!([key, bigint(as_of_revision), arguments])).await?))
    }

    async fn clear(&self, options: ClearOptions) -> Result<u64> {
        match options.namespace {
            Some(namespace) => self.revision(values(&namespace, None), "clear", json!([])).await,
            None => self.revision(namespaces(None), "clearAll", json!([])).await,
        }
    }

    async fn get_status(&self) -> Result<StorageStatus> {
        let status = self.call(namespaces(None), "status", json!([])).await?;
        let [entries, bytes, namespaces] = ["size", "bytes", "namespaces"].map(|name| number(&status[name]));
        let healthy = status["healthy"] == true;
        let capacity = status["capacity"].as_u64();
        Ok(StorageStatus { healthy, entries, bytes, namespaces, capacity })
    }

    async fn begin_transaction(&self, options: BeginTransactionOptions) -> Result<TransactionStart> {
        let isolation = match options.isolation {
            Isolation::Serializable => "serializable",
            Isolation::ReadCommitted => "read-committed",
            Isolation::ReadUncommitted => "read-uncommitted",
        };
        let arguments = json!({ "isolation": isolation, "timeoutMs": options.timeout.map(milliseconds) });
        let begun = self.call(transactions(), "begin", json!([arguments])).await?;
        let expires_in = Duration::from_millis(number(&begun["expiresInMs"]));
        Ok(TransactionStart { id: text(&begun["transactionId"]), revision: number(&begun["revision"]), expires_in })
    }

    async fn commit(&self, transaction: &str) -> Result<u64> {
        self.revision(transactions(), "commit", json!([transaction])).await
    }

    async fn commit_despite_failures(&self, transaction: &str) -> Result<u64> {
        self.revision(transactions(), "commit", json!([transaction, { "despiteFailures": true }])).await
    }

    async fn rollback(&self, transaction: &str) -> Result<()> {
        self.call(transactions(), "rollback", json!([transaction])).await.map(drop)
    }
}
