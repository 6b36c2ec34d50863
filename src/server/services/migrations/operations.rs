//! Begins and undoes migrations, and reports their progress.

use meshstore_api::{
    Result,
    model::{
        ReadMode, features,
        migration::{Migration, NewMigration, Planned, Progress},
    },
};
use meshstore_core::View;
use meshstore_domain::documents::{
    access::Actor,
    has_application_rules,
    migration::{self, Rules},
    read,
};

use crate::{
    execution::{
        Caller, Core, Decision, DependsOn,
        results::{Keep, change_with_result},
    },
    services::documents::operations::{enable_datetime_indexes, try_level},
};

/// What to begin: a new migration, or the undoing of the one with this version.
pub enum Begin {
    /// A new migration.
    New(NewMigration),
    /// The undoing of the migration with this version.
    Undo(u64),
}

/// The semantics of the updates in a migration. MongoDB's semantics, which ordinary calls use, need a feature level
/// that all members support; without it the earlier semantics apply.
async fn update_semantics<C: Core>(core: &C, caller: &Caller, text: &str) -> Rules {
    let may_have_updates = ["update", "value", "default"].iter().any(|word| text.contains(word));
    if may_have_updates && enable_datetime_indexes(core, caller).await { Rules::MongoDb } else { Rules::Early }
}

/// Begins a migration, or only reports what would be done. Returns the revision and the planned changes. Errors: those of the
/// layer and of a write.
pub async fn begin<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    author: &str,
    action: &Begin,
    dry_run: bool,
) -> Result<(u64, Vec<Planned>)> {
    let decide = |view: &View, rules| match action {
        Begin::New(new) => migration::begin(view, actor, new, author, rules),
        Begin::Undo(version) => {
            migration::undo(view, actor, *version, rules).map(|(write, planned)| (Some(write), planned))
        }
    };
    if dry_run {
        let (view, _) = core.read(ReadMode::Linearizable, None, caller.deadline).await?;
        return Ok((view.revision(), decide(&view, Rules::MongoDb)?.1));
    }
    let text = match action {
        Begin::New(new) => new.text.clone(),
        Begin::Undo(version) => migration::text(&core.at_hand()?, actor, *version).unwrap_or_default(),
    };
    let level = match action {
        // A grant that moves to the new name keeps its expiry.
        _ if text.contains("renameCollection") => features::APPLICATIONS,
        Begin::New(new) if has_application_rules(&new.text) => features::APPLICATIONS,
        _ => features::DATA_LAYER,
    };
    core.require(level, caller.deadline).await?;
    let rules = update_semantics(core, &caller, &text).await;
    if text.contains("renameField") {
        try_level(core, &caller, features::NULL_RENAMES).await;
    }
    let executed = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        let (write, found) = decide(view, rules)?;
        Ok(Decision { write, found })
    });
    let done = executed.await?.done;
    Ok((done.revision, done.found.unwrap_or_default()))
}

/// Adds to each migration the number of documents that it has to go through. Errors: those of a read.
pub fn with_sizes<C: Core>(core: &C, view: &View, actor: &Actor, found: Vec<Migration>) -> Result<Vec<Migration>> {
    let measure = |progress: Progress| {
        let scope = read::documents_of(view, actor, &progress.collection)?;
        let (_, accounts) = core.accounts(scope.as_slice());
        let documents = accounts.first().copied().flatten().map_or(progress.done, |account| account.count);
        Ok(Progress { documents, ..progress })
    };
    let all = found.into_iter().map(|migration| {
        let work = migration.work.iter().cloned().map(measure).collect::<Result<_>>()?;
        Ok(Migration { work, ..migration })
    });
    all.collect()
}
