//! `meshstore backup extract`: copies one namespace or collection from a backup into the cluster, or compares the two.

use std::path::PathBuf;

use clap::Args;
use indicatif::ProgressBar;
use meshstore_api::Error;
use meshstore_client::{
    Client, Declaration, DocumentRetention, Documents, HistoryTarget, Index, Migration, MigrationState,
    storage::{
        Remote,
        transfer::{self, Difference, Keys},
    },
};
use meshstore_embedded::Loopback;
use meshstore_platform::Environment;
use serde_json::json;

use super::{SourceArgs, with_private_dir};
use crate::{failure::Failure, output::shell_quote, session::Session};

#[derive(Args, Debug)]
pub(crate) struct Extract {
    #[command(flatten)]
    source: SourceArgs,
    /// Namespace in the backup
    #[arg(long, value_name = "NAME", required_unless_present = "collection", conflicts_with = "collection")]
    namespace: Option<String>,
    /// Collection in the backup
    #[arg(long, value_name = "SERVICE.NAME")]
    collection: Option<String>,
    /// Name of the copy in the cluster; nothing may have this name yet
    #[arg(long, value_name = "NAME", required_unless_present_any = ["diff", "missing"], conflicts_with = "diff")]
    to: Option<String>,
    /// Put the documents that the collection in the cluster lacks back into it, and leave its other documents as they are
    #[arg(long, conflicts_with_all = ["namespace", "to", "diff"])]
    missing: bool,
    /// Copy documents although they predate a migration, or would be kept longer than their retention rule allowed
    #[arg(long, conflicts_with_all = ["namespace", "diff"])]
    confirm: bool,
    /// Change nothing, and show how the namespace or collection in the backup differs from the one in the cluster
    #[arg(long)]
    diff: bool,
    /// Where to restore the backup temporarily; needs as much space as a node
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    temp_dir: PathBuf,
}

impl Extract {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let environment = Environment::real();
        let backup = self.source.open(&environment, &self.temp_dir).await?;
        with_private_dir(&environment, &self.temp_dir, async |directory: PathBuf| {
            let node = Loopback::restore_temporarily(backup, &directory).await?;
            let result = match Client::connect([node.endpoint()]).await {
                Ok(client) => self.extract(session, client).await,
                Err(error) => Err(error.into()),
            };
            node.close().await.map_err(Failure::from).and(result)
        })
        .await
    }

    /// Copies the data, or compares it with `--diff`. `from` is a client of the restored backup.
    async fn extract(&self, session: &Session, from: Client) -> Result<(), Failure> {
        match (&self.namespace, &self.collection, &self.to) {
            (Some(name), _, None) => {
                let from = Remote::new(from);
                let live = Remote::new(session.reader()?);
                print_difference(session, name, &transfer::compare_namespaces(&live, name, &from, name).await?)
            }
            (Some(name), _, Some(to)) => copy_namespace(session, &from, name, to).await,
            (None, Some(name), None) if self.missing => restore_missing(session, &from, name, self.confirm).await,
            (None, Some(name), None) => compare_collection(session, &from, name).await,
            (None, Some(name), Some(to)) => copy_collection(session, &from, name, to, self.confirm).await,
            (None, None, _) => Err(Failure::usage("pass --namespace or --collection")),
        }
    }
}

/// Copies the namespace `name` from the backup into the cluster, as the new namespace `to`.
async fn copy_namespace(session: &Session, from: &Client, name: &str, to: &str) -> Result<(), Failure> {
    let live = session.writer()?;
    check_name_unused(live.namespaces().show(to).await.map(drop), to)?;
    let info = from.namespaces().show(name).await?;
    live.namespaces().create(to, &info.metadata.value, info.settings).await?;
    for Index { name, fields, .. } in info.indexes {
        live.kv(to).create_index(&name, fields).await?;
    }
    let bar = ProgressBar::new(0);
    let mut progress = |done: transfer::Progress| {
        bar.set_length(done.of);
        bar.set_position(done.done);
    };
    let source = Remote::new(from.clone());
    let target = Remote::new(live);
    let copied = transfer::copy_namespace(&source, name, &target, to, transfer::IfExists::Fail, &mut progress).await;
    let copied = copied.map_err(|error| Failure::Failed(error.to_string()))?;
    bar.finish_and_clear();
    keep_history(session, from, &HistoryTarget::Namespace(name.into()), &HistoryTarget::Namespace(to.into())).await?;
    print_copied(session, name, to, copied.written)
}

/// Prints how the collection `name` in the backup differs from the one in the cluster.
async fn compare_collection(session: &Session, from: &Client, name: &str) -> Result<(), Failure> {
    let source = collection(from, name)?;
    let live = collection(&session.reader()?, name)?;
    let mut live_pages = Pages::new(&live);
    let mut backup_pages = Pages::new(&source);
    let found = transfer::compare_parts(async || live_pages.next().await, async || backup_pages.next().await).await?;
    print_difference(session, name, &found)
}

/// Copies the collection `name` from the backup into the cluster, as the new collection `to`.
async fn copy_collection(session: &Session, from: &Client, name: &str, to: &str, confirm: bool) -> Result<(), Failure> {
    let client = session.writer()?;
    let source = collection(from, name)?;
    let live = collection(&client, to)?;
    check_name_unused(live.show().await.map(drop), to)?;
    let info = source.show().await?;
    let rule = rule_for_copy(from, &client, name).await?;
    if !confirm {
        check_nothing_undone(from, &client, name, to, rule.as_ref()).await?;
    }
    let declaration = Declaration {
        description: info.description,
        schema_hint: info.schema_hint,
        schema: Some(info.schema),
        settings: info.settings.into(),
        indexes: Some(info.indexes.into_iter().map(|index| index.spec).collect()),
        allow_removal: false,
    };
    live.declare(declaration).await?;
    let bar = ProgressBar::new(info.documents);
    let copying = source.copy_to(&live, |read| bar.set_position(read));
    let written = copying.await.map_err(|error| {
        let command = format!("meshstore broker drop {}", shell_quote(to));
        let advice = format!("the documents copied so far are in {to}: run `{command}` before you try again");
        Failure::Api(error).after(&advice)
    })?;
    bar.finish_and_clear();
    // Not earlier: the rule could delete a document before those that refer to it are copied.
    if let Some(rule) = rule {
        let advice = format!(
            "the documents are in {to}, but it has no retention rule: set one with `meshstore data retention set`"
        );
        live.set_retention(rule).await.map_err(|error| Failure::Api(error).after(&advice))?;
    }
    keep_history(session, from, &HistoryTarget::Collection(name.into()), &HistoryTarget::Collection(to.into())).await?;
    print_copied(session, name, to, written)
}

/// Copies the documents that only the backup has into the collection `name` of the cluster.
async fn restore_missing(session: &Session, from: &Client, name: &str, confirm: bool) -> Result<(), Failure> {
    let client = session.writer()?;
    let source = collection(from, name)?;
    let live = collection(&client, name)?;
    let info = source.show().await?;
    if let Err(error @ Error::NotFound { .. }) = live.show().await {
        let advice = format!("to restore the whole collection, pass --to {} instead of --missing", shell_quote(name));
        return Err(Failure::Api(error).after(&advice));
    }
    if !confirm {
        let rule = rule_of(&live).await?;
        check_nothing_undone(from, &client, name, name, rule.as_ref()).await?;
    }
    let bar = ProgressBar::new(info.documents);
    let written = source.copy_to(&live, |read| bar.set_position(read)).await.map_err(|error| {
        Failure::Api(error).after("the documents restored so far remain, and the same command restores the rest")
    })?;
    bar.finish_and_clear();
    print_copied(session, name, name, written)
}

/// The retention rule for a copy of `name`: the one in the cluster, or the one in the backup if the collection is gone.
///
/// Rules stay with the names in a swap, so the copy's rule then applies to the documents that were live. A rule from the backup
/// that was lengthened or cleared since would delete them.
async fn rule_for_copy(from: &Client, client: &Client, name: &str) -> Result<Option<DocumentRetention>, Failure> {
    let original = collection(client, name)?;
    match original.show().await {
        Ok(_) => rule_of(&original).await,
        // A caller who may not read the collection cannot put a copy in its place either.
        Err(Error::NotFound { .. } | Error::PermissionDenied(_)) => rule_of(&collection(from, name)?).await,
        Err(error) => Err(error.into()),
    }
}

async fn rule_of(documents: &Documents) -> Result<Option<DocumentRetention>, Failure> {
    match documents.retention().await {
        Ok(status) => Ok(Some(status.retention)),
        Err(Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Refuses to copy the documents of `name` into `to` if that undoes a migration, or lets them outlive their retention. `rule` is
/// the one that would apply to them. Errors: `Unmet` with all of the reasons.
async fn check_nothing_undone(
    from: &Client,
    client: &Client,
    name: &str,
    to: &str,
    rule: Option<&DocumentRetention>,
) -> Result<(), Failure> {
    let mut reasons = Vec::new();
    // A copy in another service cannot be swapped with the original.
    let is_same_service = split_name(name)?.0 == split_name(to)?.0;
    if is_same_service && migrations_of(from, name).await? != migrations_of(client, name).await? {
        reasons.push(format!(
            "{name} is not at the same migration as in the backup, so the copied documents would not match the applied \
             migrations: bring it to that migration first (`meshstore data rollback` or `meshstore data migrate`)"
        ));
    }
    let had_rule = rule_of(&collection(from, name)?).await?.is_some();
    match rule.map(|rule| rule.field.as_str()) {
        Some("" | "_created_at" | "_updated_at") => reasons.push(format!(
            "the retention rule of {name} counts from when a document was written, so copied documents would be kept for a \
             whole period again"
        )),
        None if had_rule => reasons.push(format!(
            "{name} has a retention rule in the backup but none in the cluster, so copied documents would be kept forever: set \
             one first (`meshstore data retention set`)"
        )),
        _ => {}
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(Failure::Unmet(format!("{}\nnothing was copied: to copy anyway, add --confirm", reasons.join("\n"))))
}

/// The texts of the migrations in effect that name the collection.
async fn migrations_of(client: &Client, name: &str) -> Result<Vec<String>, Failure> {
    let (service, short_name) = split_name(name)?;
    let json_names = [json!(name).to_string(), json!(short_name).to_string()];
    let is_in_effect = |migration: &Migration| match migration.state {
        MigrationState::Applied => true,
        MigrationState::Running | MigrationState::Paused => migration.back,
        MigrationState::Withdrawn => false,
    };
    let migrations = client.migrations(service).all().await?;
    let texts = migrations.into_iter().filter(is_in_effect).map(|migration| migration.text);
    Ok(texts.filter(|text| json_names.iter().any(|json_name| text.contains(json_name.as_str()))).collect())
}

/// Begins a history of the copy if the original has one, with the same limits. A swap would otherwise leave the name without one.
async fn keep_history(
    session: &Session,
    from: &Client,
    original: &HistoryTarget,
    copy: &HistoryTarget,
) -> Result<(), Failure> {
    let limits = match from.history(original).show().await {
        Err(Error::NotFound { .. }) => return Ok(()),
        status => status?.limits,
    };
    let kept = session.writer()?.history(copy).keep(limits).await;
    kept.map(drop).map_err(|error| Failure::Api(error).after("the copy is complete, but keeps no history"))
}

/// Checks that nothing has this name yet. `info` is the result of looking the name up.
fn check_name_unused(info: Result<(), Error>, name: &str) -> Result<(), Failure> {
    match info {
        Err(Error::NotFound { .. }) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(()) => Err(Failure::usage(format!("{name} already exists: choose another name with --to"))),
    }
}

/// A collection by its full name, accessed as its owner.
fn collection(client: &Client, name: &str) -> Result<Documents, Failure> {
    let (service, collection) = split_name(name)?;
    Ok(client.broker(service).collection(collection))
}

fn split_name(name: &str) -> Result<(&str, &str), Failure> {
    name.split_once('.').ok_or_else(|| Failure::usage(format!("{name}: write the collection as SERVICE.NAME")))
}

/// The documents of a collection as of one revision, in the order of their ids.
struct Pages<'a> {
    collection: &'a Documents,
    /// The cursor of the next page; `None` after the last.
    cursor: Option<String>,
}

/// How many documents are read at once.
const PAGE: u32 = 500;

impl<'a> Pages<'a> {
    fn new(collection: &'a Documents) -> Self {
        Self { collection, cursor: Some(String::new()) }
    }

    async fn next(&mut self) -> Result<Option<Vec<(String, String)>>, Error> {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let page = self.collection.find(&json!({}))?.sort_by("_id").limit(PAGE).cursor(cursor).page().await?;
        self.cursor = Some(page.next_cursor).filter(|cursor| !cursor.is_empty());
        Ok(Some(page.items.into_iter().map(|document| (document.id, document.json)).collect()))
    }
}

fn print_copied(session: &Session, name: &str, to: &str, written: u64) -> Result<(), Failure> {
    session.out.print(&json!({ "from": name, "to": to, "written": written }), || {
        format!("copied {written} from {name} to {to}")
    })
}

fn print_difference(session: &Session, name: &str, found: &Difference) -> Result<(), Failure> {
    let Difference { added, removed, changed, equal } = found;
    let json_of = |keys: &Keys| json!({ "count": keys.count, "first": keys.first });
    let json = json!({
        "name": name, "added": json_of(added), "removed": json_of(removed), "changed": json_of(changed), "equal": equal,
    });
    session.out.print(&json, || {
        let line = |label: &str, keys: &Keys| {
            let first = &keys.first;
            let more = if keys.count > first.len() as u64 { ", ..." } else { "" };
            let colon = if first.is_empty() { "" } else { ": " };
            format!("{} {label}{colon}{}{more}", keys.count, first.join(", "))
        };
        [
            line("only in the backup", added),
            line("only in the cluster", removed),
            line("differ", changed),
            format!("{equal} are the same"),
        ]
        .join("\n")
    })
}
