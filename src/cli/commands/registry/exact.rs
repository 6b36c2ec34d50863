//! Keeps all digits of the numbers in the registry's responses until they are printed.

use meshstore_api::{Result, model::numbers::placeholder};
use meshstore_client::{
    repositories::{Calls, Command, Items, Question},
    storage::async_trait,
};

/// A registry whose responses hold their numbers as [`placeholder`]s, so that they are shown as they were written.
pub(super) struct Exact<C>(pub(super) C);

/// Replaces numbers that would lose digits in parsing with placeholders. Typed fields are not affected: the registry
/// serializes them with `serde_json`, so they parse without loss.
fn with_placeholders(item: String) -> String {
    placeholder::parse(&item).map_or(item, |value| value.to_string())
}

#[async_trait]
impl<C: Calls> Calls for Exact<C> {
    async fn execute(&self, by: &str, command: Command) -> Result<String> {
        self.0.execute(by, command).await.map(with_placeholders)
    }

    async fn ask(&self, question: Question) -> Result<Items> {
        let Items { items, total } = self.0.ask(question).await?;
        Ok(Items { items: items.into_iter().map(with_placeholders).collect(), total })
    }
}

#[cfg(test)]
mod tests {
    use meshstore_client::repositories::{Push, Registry, StorageBackend};
    use meshstore_embedded::Memory;

    use super::*;
    use crate::commands::registry::yaml;

    #[tokio::test]
    async fn numbers_in_a_contract_keep_their_exact_digits() {
        let registry = Registry::new(Exact(Memory::new().unwrap()));
        let contract = |maximum: &str| {
            format!(
                "{{apiVersion: v3.1.0, kind: DataContract, id: z, version: 1.0.0, status: draft, schema: [{{name: t, properties: [{{name: a, \
                 logicalType: number, logicalTypeOptions: {{maximum: {maximum}, multipleOf: 0.10}}}}]}}]}}"
            )
        };
        let push = async |maximum: &str| registry.contracts().push(&contract(maximum), Push::default()).await;
        push("12345678901234567890.123456789").await.unwrap();
        let document = registry.contracts().get("z").await.unwrap().unwrap().document;
        let text = yaml::render(&document).unwrap();
        assert!(
            text.contains("maximum: 12345678901234567890.123456789\n") && text.contains("multipleOf: 0.10\n"),
            "{text}"
        );
        assert!(placeholder::restore(&document.to_string()).contains(r#""maximum":12345678901234567890.123456789,"#));
        // The same file changes nothing, another bound does.
        assert!(!push("12345678901234567890.1234567890").await.unwrap().changed);
        let message = push("12345678901234567890.999999999").await.unwrap_err().to_string();
        assert!(message.contains("with other content"), "{message}");
    }
}
