//! Executes the calls of the contract registry.

use meshstore_api::{
    Error, Result,
    model::registry::{Command, Defaults, Items, Question, Repository},
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    registry::{
        Stamp, action, contract, entry,
        exact::{parsed, written},
        odcs::Odcs,
        read, {self},
    },
};

use crate::execution::{
    Caller, Core, Decision, DependsOn, Done, blocking, change,
    results::{Keep, change_with_result, earlier_result},
};

/// The decision on a change: what to write, and the result as JSON.
type Decided = Result<(Option<Write>, String)>;

/// Executes a command. Returns the revision and the result as JSON.
///
/// Errors: those of the layer and of a write.
pub async fn execute<C: Core>(core: &C, caller: Caller, stamp: &Stamp, command: &Command) -> Result<(u64, String)> {
    prepare(core, &caller).await?;
    let contract = match command {
        Command::Push { contract, .. } => Some(Odcs::parse(contract)?),
        _ => None,
    };
    let decide = |view: &View| -> Decided {
        match command {
            Command::Push { how, .. } => {
                let contract =
                    contract.as_ref().ok_or_else(|| Error::Unexpected("a contract that was not read".into()))?;
                let (write, pushed) = contract::push_version(view, stamp, contract, how)?;
                Ok((write, written(&pushed)?))
            }
            Command::Create { repository, item } => entry::create_item(view, stamp, *repository, item),
            Command::Act { repository: Repository::Contracts, id, action } => {
                let action = parsed("action", action)?;
                let (write, contract) = action::apply(view, stamp, id, &action)?;
                Ok((write, written(&contract)?))
            }
            Command::Act { repository, id, action } => entry::apply_action(view, stamp, *repository, id, action),
            Command::Delete { repository, id } => Ok((Some(entry::delete_item(view, *repository, id)?), "null".into())),
            Command::Configure(change) => {
                let (write, settings) = contract::edit_settings(view, change)?;
                Ok((write, written(&settings)?))
            }
            Command::Rebuild | Command::SetDefaults(_) => {
                Err(Error::Unexpected("a call that takes several transactions".into()))
            }
        }
    };
    match command {
        Command::Rebuild => return run_once(core, &caller, rebuild(core, &caller)).await,
        Command::SetDefaults(defaults) => return run_once(core, &caller, set_defaults(core, &caller, *defaults)).await,
        _ => {}
    }
    let mut done = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        // Comparing long contracts takes time.
        let (write, found) = blocking(|| decide(view))?;
        Ok(Decision { write, found })
    })
    .await?;
    Ok((done.revision, done.take_found()?))
}

/// Runs a command of several transactions, unless an earlier attempt has completed it. Only its end is recorded in the session, so
/// the command must be able to continue after an interruption.
async fn run_once<C: Core>(
    core: &C,
    caller: &Caller,
    command: impl Future<Output = Result<(u64, String)>>,
) -> Result<(u64, String)> {
    if let Some(earlier) = earlier_result(core, caller).await? {
        return Ok(earlier);
    }
    let (revision, item) = command.await?;
    if caller.attempt.is_none() {
        return Ok((revision, item));
    }
    let caller = Caller { fence: None, audit_entry: None, ..caller.clone() };
    let end = |_: &View| Ok(Decision { write: Some(Write::default()), found: item.clone() });
    let done = change_with_result(core, caller, DependsOn::Guards, Keep::Found, end).await?;
    Ok((done.revision, done.found.unwrap_or(item)))
}

/// Creates or updates the registry's collections, unless they already match what this binary expects.
async fn prepare<C: Core>(core: &C, caller: &Caller) -> Result<()> {
    if registry::prepare(&core.local_view()?)?.is_none() {
        return Ok(());
    }
    let caller = Caller { fence: None, ..caller.for_step() };
    change(core, caller, DependsOn::View, |view| Ok(Decision { write: registry::prepare(view)?, found: () }))
        .await
        .map(drop)
}

/// Changes all contracts, with a transaction for each. Returns the last revision and the results.
async fn change_all_contracts<C: Core, T>(
    core: &C,
    caller: &Caller,
    decide: impl Fn(&View, &str) -> Result<(Option<Write>, T)>,
) -> Result<(u64, Vec<T>)> {
    let mut all = Vec::new();
    let mut last_id = String::new();
    let mut revision = core.local_view()?.revision();
    loop {
        let ids = read::ids(&core.local_view()?, &last_id)?;
        let Some(end) = ids.last() else { return Ok((revision, all)) };
        last_id.clone_from(end);
        for id in &ids {
            let caller = Caller { attempt: None, ..caller.clone() };
            let done: Done<T> = change(core, caller, DependsOn::View, |view| {
                let (write, found) = decide(view, id)?;
                Ok(Decision { write, found })
            })
            .await?;
            all.extend(done.found);
            revision = done.revision;
        }
    }
}

/// Rebuilds the catalog from the contracts.
async fn rebuild<C: Core>(core: &C, caller: &Caller) -> Result<(u64, String)> {
    let (revision, counts) = change_all_contracts(core, caller, registry::rebuild).await?;
    Ok((revision, written(&counts.iter().sum::<u64>())?))
}

/// Sets the defaults for contracts that state no settings of their own, and updates the contracts that follow the previous
/// defaults.
async fn set_defaults<C: Core>(core: &C, caller: &Caller, defaults: Defaults) -> Result<(u64, String)> {
    let old_defaults = contract::defaults(&core.local_view()?)?;
    let adopt = |view: &View, id: &str| contract::adopt_defaults(view, id, old_defaults, defaults);
    // The new defaults are stored after the contracts are updated. So if this is interrupted and repeated, it finds the contracts
    // that are left. The second pass updates those created in between.
    change_all_contracts(core, caller, adopt).await?;
    let sessionless = Caller { attempt: None, ..caller.clone() };
    let done = change(core, sessionless, DependsOn::View, |view| {
        Ok(Decision { write: Some(contract::set_defaults(view, &defaults)?), found: () })
    });
    let Done { revision, .. } = done.await?;
    let (last_revision, _) = change_all_contracts(core, caller, adopt).await?;
    Ok((last_revision.max(revision), written(&defaults)?))
}

/// Runs a query, and returns items as JSON. Errors: those of the layer.
pub fn answer(view: &View, now_ms: u64, question: &Question) -> Result<Items> {
    let one = |item: String| Items { items: vec![item], total: 1 };
    match question {
        Question::Get { repository, id } => read::get_item(view, *repository, id).map(one),
        Question::List { repository, filter, part } => read::list_items(view, *repository, filter, *part),
        Question::Search { words, filter, limit } => {
            let items = read::search_contracts(view, words, filter, *limit)?;
            Ok(Items { total: items.len() as u64, items })
        }
        Question::Diff { id, from, to } => written(&read::diff_versions(view, id, from, to)?).map(one),
        Question::Statistics { contract_id, days } => {
            written(&read::validation_statistics(view, contract_id, *days, now_ms)?).map(one)
        }
        Question::Settings => {
            let items = vec![written(&contract::settings(view)?)?, written(&contract::defaults(view)?)?];
            Ok(Items { total: items.len() as u64, items })
        }
    }
}
