//! Waiting until the indexes of a collection are built.

use std::{collections::BTreeSet, time::Duration};

use meshstore_api::{
    Error, Result,
    model::document::{Collection, Declaration, IndexState},
};

use super::Documents;

/// How often [`Documents::until_built`] asks for the progress.
const LOOK: Duration = Duration::from_millis(100);

impl Documents {
    /// Like [`declare`](Self::declare), and waits until the new indexes are built. Only then do queries use them, and only then
    /// does a unique index cover the documents that already existed.
    ///
    /// Errors: as for [`declare`](Self::declare); `Refused`, with the reason, if an index cannot be built. The rest of the
    /// declaration remains in effect.
    pub async fn declare_built(&self, declaration: Declaration) -> Result<String> {
        let declared = self.declare_as(declaration, false).await?;
        self.until_built(&declared.added_indexes, |_| {}).await?;
        Ok(declared.collection_id)
    }

    /// Waits until no index of the collection is being built, however long that takes. `progress` is called with the current
    /// state of the collection.
    ///
    /// Errors: `Refused`, with the reason, if the build of an index failed, including those in `added`, which may have failed
    /// before the first look; others as for [`show`](Self::show).
    pub async fn until_built(&self, added: &[String], mut progress: impl FnMut(&Collection)) -> Result<()> {
        let newest = self.newest();
        let mut awaited = added.iter().cloned().collect::<BTreeSet<_>>();
        loop {
            let collection = newest.show().await?;
            let building = collection.indexes.iter().filter(|index| index.state == IndexState::Building);
            let building: Vec<String> = building.map(|index| index.spec.name.clone()).collect();
            for index in collection.indexes.iter().filter(|index| awaited.contains(&index.spec.name)) {
                if let IndexState::Failed(why) = &index.state {
                    let name = &index.spec.name;
                    let of = &collection.name;
                    return Err(Error::Refused(format!("the index {name} of {of} could not be built: {why}")));
                }
            }
            if building.is_empty() {
                return Ok(());
            }
            progress(&collection);
            awaited.extend(building);
            tokio::time::sleep(LOOK).await;
        }
    }
}
