//! The storage contract as a Rust trait: one interface for all backends.
//!
//! A program holds an `Arc<dyn `[`Storage`]`>`, which may be a store in memory, a SQLite file, a node inside the process, or a
//! cluster. [`Remote`] is a cluster, accessed through the client. The other backends need the feature `server`, and are in
//! `meshstore::backends`. Every call has the same effect on all of them, because they run the same code: [`transport`]
//! turns it into a request, which the server's handlers serve, in a cluster or in this process.
//!
//! Two things are built on the trait, and so work with every backend: [`Typed`] for values of a Rust type, with
//! read-modify-write, and [`transfer`], which exports a namespace to a file of JSON lines, imports such a file, or copies a
//! namespace to another backend.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use meshstore::{
//!     Client,
//!     contract::{Remote, SetOptions, Storage, Value},
//! };
//!
//! # async fn example() -> meshstore::Result<()> {
//! let client = Client::connect_to("meshstore://127.0.0.1:7401").await?;
//! let storage: Arc<dyn Storage> = Arc::new(Remote::new(client));
//!
//! let ada = Value::json(&serde_json::json!({ "name": "Ada", "born": 1815 }))?;
//! storage.set("user:1", ada, SetOptions { overwrite: false, ..SetOptions::from("users") }).await?;
//! let entry = storage.get("user:1", "users".into()).await?;
//! println!("version {}: {:?}", entry.metadata.version, entry.value);
//! # Ok(())
//! # }
//! ```

pub use meshstore_client::storage::{
    Access, BeginTransactionOptions, ClearOptions, Condition, CountOptions, CreateNamespaceOptions, DeleteManyOptions,
    DeleteNamespaceOptions, DeleteOptions, DeleteResult, Deletion, Entry, Expiring, Explanation, Filter, Found,
    GetManyOptions, GetMetadataOptions, GetOptions, HasOptions, HistoryOptions, IncrementOptions, Index, Isolation,
    ListOptions, Metadata, Modify, Namespace, NamespaceChange, NamespaceSettings, Operator, Page, PageRequest,
    Properties, QueryOptions, Remote, RestoreOptions, Saved, SetEntry, SetManyOptions, SetMetadataOptions, SetOptions,
    SetResult, SortField, Storage, StorageStatus, TimeToLiveOptions, TransactionStart, Typed, TypedEntry, Value,
    Version, async_trait,
};

pub mod transfer {
    //! Exports a namespace to a file of JSON lines, imports such a file, or copies a namespace to another backend.
    //!
    //! ```text
    //! {"meshstore_export":1,"namespace":"users","revision":42}            what this is, and of which revision
    //! {"key":"logo","bytes":"iVBORw0KGgo="}                                bytes, in base64
    //! {"key":"user:1","value":{"name": "Ada"},"metadata":{"source":"x"}}   JSON, exactly as it is stored
    //! {"key":"user:2","json":"{\n  \"name\": \"Alan\"\n}"}                 JSON with line breaks, as a string
    //! {"end":true,"values":3}                                              so a file that was cut off is noticed
    //! ```
    //!
    //! An export shows one revision. An import checks the whole file before it writes anything, so a mistake is reported with its
    //! line, and nothing has changed. Then it writes in batches, each at one revision. If it is interrupted it can simply be
    //! repeated: values that were already written are written again with the same result, or skipped. Files that are written by
    //! hand may omit the header and trailer lines of an export.
    //!
    //! **What is included**: values, their attributes, and as `ttl_ms` the remaining time to live. Times, version
    //! numbers and older versions are managed by the store, and start over.

    pub use meshstore_client::storage::transfer::{
        Difference, Exported, Failure, IfExists, Imported, Keys, OnProgress, Progress, compare_namespaces,
        compare_parts, copy_namespace, export, import,
    };
}
