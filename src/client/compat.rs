//! Deprecated methods. Each forwards to its replacement, so that existing programs keep compiling.

use std::time::Duration;

use meshstore_api::{Result, model::migration::Migration};

use crate::{
    AccessRequest, AppliedManifest, Begun, Broker, Client, Document, Documents, Granted, InBatches,
    InteractiveTransaction, Isolation, ManifestOptions, Migrations, Page, PageRequest, Permission, Policy, Topology,
    Written,
    topology::{MeshChange, NodeChange},
};

impl Client {
    #[doc(hidden)]
    #[deprecated(note = "use `begin_interactive`")]
    pub async fn begin_held(&self, isolation: Isolation) -> Result<InteractiveTransaction> {
        self.begin_interactive(isolation).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `begin_interactive_for`")]
    pub async fn begin_held_for(&self, isolation: Isolation, timeout: Duration) -> Result<InteractiveTransaction> {
        self.begin_interactive_for(isolation, timeout).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `begin_interactive_id`")]
    pub async fn begin_held_id(&self, isolation: Isolation, timeout: Duration) -> Result<Begun> {
        self.begin_interactive_id(isolation, timeout).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `commit_interactive`")]
    pub async fn commit_held(&self, transaction: &str) -> Result<Written> {
        self.commit_interactive(transaction).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `commit_interactive_strict`")]
    pub async fn commit_held_whole(&self, transaction: &str) -> Result<Written> {
        self.commit_interactive_strict(transaction).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `rollback_interactive`")]
    pub async fn rollback_held(&self, transaction: &str) -> Result<()> {
        self.rollback_interactive(transaction).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `transact_interactive`")]
    pub async fn transact_held<T, F>(
        &self,
        isolation: Isolation,
        body: impl Fn(InteractiveTransaction) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.transact_interactive(isolation, body).await
    }
}

impl InteractiveTransaction {
    #[doc(hidden)]
    #[deprecated(note = "use `commit_strict`")]
    pub async fn commit_whole(self) -> Result<Written> {
        self.commit_strict().await
    }
}

impl Broker {
    #[doc(hidden)]
    #[deprecated(note = "use `apply`")]
    pub async fn apply_manifest(&self, manifest: &str, (strict, dry_run): (bool, bool)) -> Result<AppliedManifest> {
        self.apply(manifest, ManifestOptions { strict, dry_run }).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `list_access_requests`")]
    pub async fn access_requests(
        &self,
        (owner, denied): (&str, bool),
        page: PageRequest,
    ) -> Result<Page<AccessRequest>> {
        self.list_access_requests(owner, denied, page).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `list_all_access_requests`")]
    pub async fn all_access_requests(&self, (owner, denied): (&str, bool)) -> Result<Vec<AccessRequest>> {
        self.list_all_access_requests(owner, denied).await
    }
}

impl Documents {
    #[doc(hidden)]
    #[deprecated(note = "use `grant_access`")]
    pub async fn grant(
        &self,
        target: &str,
        permission: Permission,
        (reason, ttl): (&str, Option<Duration>),
    ) -> Result<Written> {
        self.grant_access(target, permission, reason, ttl).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `get_fields`")]
    pub async fn get_as(&self, id: &str, (include, exclude): (Vec<String>, Vec<String>)) -> Result<Document> {
        self.get_fields(id, include, exclude).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replace_json`")]
    pub async fn replace_text(
        &self,
        id: &str,
        document_json: String,
        (if_revision, upsert): (Option<u64>, bool),
    ) -> Result<Written> {
        self.replace_json(id, document_json, if_revision, upsert).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `delete_json`")]
    pub async fn delete_text(&self, filter_json: String, (limit, if_revision): (u64, Option<u64>)) -> Result<u64> {
        self.delete_json(filter_json, limit, if_revision).await
    }
}

impl InBatches {
    #[doc(hidden)]
    #[deprecated(note = "use `after`")]
    pub fn behind(self, id: impl Into<String>) -> Self {
        self.after(id)
    }
}

impl Migrations {
    #[doc(hidden)]
    #[deprecated(note = "use `wait`")]
    pub async fn ended(&self, version: u64, progress: impl FnMut(&Migration)) -> Result<Migration> {
        self.wait(version, progress).await
    }
}

impl Policy {
    #[doc(hidden)]
    #[deprecated(note = "use `add_grant`")]
    pub async fn grant(&self, to: &str, granted: Granted, (reason, ttl): (&str, Option<Duration>)) -> Result<Written> {
        self.add_grant(to, granted, reason, ttl).await
    }
}

impl Topology {
    #[doc(hidden)]
    #[deprecated(note = "use `create_mesh`")]
    pub async fn seed_mesh(
        &self,
        mesh_name: &str,
        (mesh, join_key): (MeshChange, Option<String>),
        node: NodeChange,
    ) -> Result<(String, String)> {
        self.create_mesh(mesh_name, mesh, join_key, node).await
    }
}
