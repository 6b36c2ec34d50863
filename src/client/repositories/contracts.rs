//! The repositories for contracts and for the catalog of their schemas, built on the registry's calls.

use std::collections::BTreeSet;

use meshstore_api::{Error, Result, model::kind, proto::convert::expected};

use super::{
    Bump, Command, Contract, ContractAction, ContractFilter, ContractHit, ContractRepository, ContractVersion,
    Defaults, Difference, Items, Part, Push, PushMode, Pushed, Question, Registry, Repository, SchemaCatalogRepository,
    SchemaEntry, SchemaFilter, Settings, SettingsChange, none_if_not_found, parse_item,
};
use crate::storage::async_trait;

impl Registry {
    /// The default values for contracts that do not set them.
    pub async fn defaults(&self) -> Result<Defaults> {
        let Items { items, .. } = self.calls.ask(Question::Settings).await?;
        parse_item(expected("defaults", items.get(1))?)
    }

    /// Changes the default values. They apply to new contracts, and to existing ones that have the previous defaults.
    pub async fn set_defaults(&self, defaults: Defaults) -> Result<()> {
        self.execute::<Defaults>(Command::SetDefaults(defaults)).await.map(drop)
    }

    async fn push_and_get(&self, contract: &str, options: Push) -> Result<Contract> {
        let Pushed { id, .. } = self.push(contract, options).await?;
        let found = ContractRepository::get(self, &id).await?;
        found.ok_or(Error::NotFound { kind: kind::CONTRACT, name: id })
    }
}

#[async_trait]
impl ContractRepository for Registry {
    async fn push(&self, contract: &str, how: Push) -> Result<Pushed> {
        self.execute(Command::Push { contract: contract.into(), how }).await
    }

    async fn create(&self, contract: &str) -> Result<Contract> {
        self.push_and_get(contract, Push { mode: PushMode::Create, ..Push::default() }).await
    }

    async fn update(&self, contract: &str, bump: Bump, notes: &str) -> Result<Contract> {
        let options = Push { mode: PushMode::Update, bump: Some(bump), notes: notes.into(), ..Push::default() };
        self.push_and_get(contract, options).await
    }

    async fn get(&self, id: &str) -> Result<Option<Contract>> {
        Registry::get(self, Repository::Contracts, id).await
    }

    async fn get_version(&self, id: &str, version: &str) -> Result<Option<ContractVersion>> {
        Registry::get(self, Repository::Versions, &format!("{id}@{version}")).await
    }

    async fn delete(&self, id: &str) -> Result<bool> {
        Ok(none_if_not_found(ContractRepository::act(self, id, ContractAction::Delete).await)?.is_some())
    }

    async fn list(&self, filter: ContractFilter, part: Part) -> Result<(Vec<Contract>, u64)> {
        Registry::list(self, Repository::Contracts, &filter, part).await
    }

    async fn search(&self, words: &str, filter: ContractFilter, limit: u32) -> Result<Vec<ContractHit>> {
        let Items { items, .. } = self.calls.ask(Question::Search { words: words.into(), filter, limit }).await?;
        items.iter().map(|item| parse_item(item)).collect()
    }

    async fn exists(&self, id: &str) -> Result<bool> {
        Ok(ContractRepository::get(self, id).await?.is_some())
    }

    async fn list_versions(&self, id: &str, part: Part) -> Result<(Vec<ContractVersion>, u64)> {
        Registry::list(self, Repository::Versions, &serde_json::json!({ "contract_id": id }), part).await
    }

    async fn diff(&self, id: &str, from: &str, to: &str) -> Result<Difference> {
        self.fetch_one(Question::Diff { id: id.into(), from: from.into(), to: to.into() }).await
    }

    async fn act(&self, id: &str, action: ContractAction) -> Result<Contract> {
        Registry::act(self, Repository::Contracts, id, &action).await
    }

    async fn settings(&self) -> Result<Settings> {
        self.fetch_one(Question::Settings).await
    }

    async fn set_settings(&self, change: SettingsChange) -> Result<()> {
        self.execute::<Settings>(Command::Configure(change)).await.map(drop)
    }
}

#[async_trait]
impl SchemaCatalogRepository for Registry {
    async fn find_schemas(&self, filter: SchemaFilter, part: Part) -> Result<(Vec<SchemaEntry>, u64)> {
        self.list(Repository::Schemas, &filter, part).await
    }

    async fn get_contracts_by_schema(&self, name: &str) -> Result<Vec<String>> {
        let mut found = BTreeSet::new();
        let mut part = Part { limit: 100, offset: 0 };
        loop {
            let filter = ContractFilter { schema_name: Some(name.into()), ..ContractFilter::default() };
            let (contracts, total) = ContractRepository::list(self, filter, part).await?;
            part.offset += contracts.len() as u64;
            let is_last = contracts.is_empty() || part.offset >= total;
            found.extend(contracts.into_iter().map(|contract| contract.id));
            if is_last {
                return Ok(found.into_iter().collect());
            }
        }
    }

    async fn rebuild_catalog(&self) -> Result<u64> {
        self.execute(Command::Rebuild).await
    }
}
