//! The gRPC calls of the contract registry, for commands (writes) and questions (reads). The repositories are built on them.

use meshstore_api::{
    Result,
    model::{
        json::written,
        registry::{Command, Items, Part, Question, Repository, Settings},
        update_mask::Maskable,
    },
    proto::{convert::expected, v1},
};

use crate::Client;

impl Client {
    /// Executes a command in the name of `by`, or of the caller if that is empty. Returns the response as JSON.
    ///
    /// Errors: those of the repository concerned.
    pub async fn execute_in_registry(&self, by: &str, command: Command) -> Result<String> {
        let attempt = None;
        let by = by.to_owned();
        let response = match command {
            Command::Push { contract, how } => {
                self.execute(v1::PushContractRequest { attempt, by, contract, how_json: written(&how)? }).await
            }
            Command::Create { repository, item: item_json } => {
                let repository = repository.to_string();
                self.execute(v1::CreateRegistryItemRequest { attempt, by, repository, item_json }).await
            }
            Command::Act { repository, id, action: action_json } => {
                let repository = repository.to_string();
                self.execute(v1::ActOnRegistryItemRequest { attempt, by, repository, id, action_json }).await
            }
            Command::Delete { repository, id } => {
                let repository = repository.to_string();
                self.execute(v1::DeleteRegistryItemRequest { attempt, by, repository, id }).await
            }
            Command::Configure(change) => {
                let (settings, mask) = Settings::with_mask(change)?;
                let settings_json = written(&settings)?;
                self.execute(v1::ConfigureRegistryRequest { attempt, by, settings_json, update_mask: mask.0 }).await
            }
            Command::SetDefaults(defaults) => {
                let settings_json = written(&serde_json::json!({ "defaults": defaults }))?;
                self.execute(v1::ConfigureRegistryRequest { attempt, by, settings_json, update_mask: vec![] }).await
            }
            Command::Rebuild => self.execute(v1::RebuildCatalogRequest { attempt, by }).await,
        };
        Ok(response?.item_json)
    }

    /// Queries the contents of the registry.
    ///
    /// Errors: those of the repository concerned.
    pub async fn ask_registry(&self, question: Question) -> Result<Items> {
        let read = None;
        let response = match question {
            Question::Get { repository, id } => {
                self.read(v1::GetRegistryItemRequest { read, repository: repository.to_string(), id }).await
            }
            Question::List { repository, filter: filter_json, part: Part { limit, offset } } => {
                let repository = repository.to_string();
                self.read(v1::ListRegistryItemsRequest { read, repository, filter_json, limit, offset }).await
            }
            Question::Search { words, filter, limit } => {
                let filter_json = written(&filter)?;
                self.read(v1::SearchContractsRequest { read, words, filter_json, limit }).await
            }
            Question::Diff { id, from, to } => self.read(v1::DiffContractRequest { read, id, from, to }).await,
            Question::Statistics { contract_id, days } => {
                self.read(v1::GetValidationStatisticsRequest { read, contract_id, days }).await
            }
            Question::Settings => self.read(v1::GetRegistrySettingsRequest { read }).await,
        };
        Ok(response?.into())
    }

    /// All items of a repository that match a filter, from `offset` on, at one revision. They must fit into memory.
    ///
    /// Errors: those of the repository; `ViewTooOld` if it has changed, and that revision can no longer be read.
    pub async fn list_all_in_registry(&self, repository: Repository, filter: &str, offset: u64) -> Result<Items> {
        let mut client = self.clone();
        let mut items = Vec::new();
        loop {
            let request = v1::ListRegistryItemsRequest {
                read: None,
                repository: repository.to_string(),
                filter_json: filter.into(),
                limit: 0,
                offset: offset + items.len() as u64,
            };
            let v1::RegistryItems { header, items_json, total } = client.read(request).await?;
            let is_empty = items_json.is_empty();
            items.extend(items_json);
            if is_empty || offset + items.len() as u64 >= total {
                return Ok(Items { items, total });
            }
            client = client.at_revision(expected("header", header)?.revision);
        }
    }
}
