//! Begins and undoes migrations, and reports their progress.

use meshstore_api::{
    Result,
    model::{
        ReadMode,
        migration::{Migration, NewMigration, Planned, Progress},
    },
};
use meshstore_core::View;
use meshstore_domain::documents::{access::Actor, migration, read};

use crate::execution::{
    Caller, Core, Decision, DependsOn,
    results::{Keep, change_with_result},
};

/// What to begin: a new migration, or the undoing of the one with this version.
pub enum Begin {
    /// A new migration.
    New(NewMigration),
    /// The undoing of the migration with this version.
    Undo(u64),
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
    let decide = |view: &View| match action {
        Begin::New(new) => migration::begin(view, actor, new, author),
        Begin::Undo(version) => migration::undo(view, actor, *version).map(|(write, planned)| (Some(write), planned)),
    };
    if dry_run {
        let (view, _) = core.read(ReadMode::Linearizable, None, caller.deadline).await?;
        return Ok((view.revision(), decide(&view)?.1));
    }
    let executed = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        let (write, found) = decide(view)?;
        Ok(Decision { write, found })
    });
    let mut done = executed.await?;
    Ok((done.revision, done.take_found()?))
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
