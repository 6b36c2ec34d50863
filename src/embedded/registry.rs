//! The contract registry over a store in this process.

use meshstore_api::{Result, model::ReadMode};
use meshstore_client::{
    repositories::{Calls, Command, Items, Question},
    storage::async_trait,
};
use meshstore_domain::registry::Stamp;
use meshstore_platform::executor::Threads;
use meshstore_server::{
    execution::{Caller, Core},
    services::registry::operations,
};

use super::storage::{Backend, SEARCHES, Stamps, Store, deadline};

#[async_trait]
impl<B: Backend> Calls for Store<B> {
    async fn execute(&self, author: &str, command: Command) -> Result<String> {
        let author = if author.is_empty() { self.principal.to_string() } else { author.into() };
        let (now_ms, random) = self.core().id_parts();
        let stamp = Stamp::from_parts(now_ms, random, author);
        // No session: within a process no response is lost, so no call is repeated.
        let caller = Caller::new(self.principal.to_string(), deadline());
        Ok(operations::execute(self.core(), caller, &stamp, &command).await?.1)
    }

    async fn ask(&self, question: Question) -> Result<Items> {
        let (now_ms, _) = self.core().id_parts();
        let (view, _) = self.core().read(ReadMode::Linearizable, None, deadline()).await?;
        let principal = self.principal.to_string();
        SEARCHES
            .execute(&Threads::default(), &principal, deadline(), view, move |view| {
                operations::answer(view, now_ms, &question)
            })
            .await
    }
}
