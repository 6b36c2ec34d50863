//! `meshstore data generate`: writes a migration file.
//!
//! [`source`] reads the declared collections, [`diff`] compares them, [`renames`] and [`hints`] determine what the
//! diff cannot infer.

mod diff;
mod hints;
mod renames;
#[cfg(test)]
mod round_trip;
mod source;
mod tables;

use std::{io::Write, path::Path, slice};

use meshstore_api::model::{
    digits::Digits,
    document::Collection,
    migration::{Down, MigrationFile},
    numbers::placeholder,
};
use meshstore_client::Broker;
use meshstore_domain::{
    documents::migration::losses::{Forecast, Risk},
    yaml,
};
use serde::Serialize;
use serde_json::{Value, json};

pub(super) use self::source::Source;
use self::{
    diff::{Changes, Hints},
    renames::RenameFinder,
};
use super::{
    losses::{self, Loss},
    migration_file,
};
use crate::{failure::Failure, output::parsed, session::Session};

const TEMPLATE: &str = "\
# What is done, in this order; docs/guides/migrations.md has all changes.
up:
  # - createCollection: {name: users, schema: {fields: {email: {type: string, required: true, unique: true}}}}
  # - addField: {collection: users, field: role, rules: {enum: [admin, user], default: user}}
  # - renameField: {collection: users, from: mail, to: email}
# What undoes it, in this order; or the word irreversible.
down:
  # - renameField: {collection: users, from: email, to: mail}
  # - dropField: {collection: users, field: role}
  # - dropCollection: users
";

/// One section of a migration file, as YAML.
fn yaml_section(name: &str, part: &impl Serialize, digits: &Digits) -> Result<String, Failure> {
    let part = parsed(&digits.written(part)?);
    placeholder::write_unquoted(&json!({ name: part }), yaml::to_string).map_err(Failure::Failed)
}

/// The existing and the declared collections of a service.
struct Comparison {
    existing: Vec<Collection>,
    declared: Vec<Collection>,
    hints: Hints,
}

impl Comparison {
    async fn read(broker: &Broker, service: &str, source: Source<'_>) -> Result<Self, Failure> {
        let mut existing = broker.all_collections(service).await?;
        let mut declared = source.collections(service).await?;
        let mut hints = Hints::default();
        for collection in existing.iter_mut().chain(&mut declared) {
            collection.schema = hints.digits.insert_placeholders(&collection.schema);
            for index in &mut collection.indexes {
                index.spec.filter = hints.digits.insert_placeholders(&index.spec.filter);
            }
        }
        Ok(Self { existing, declared, hints })
    }
}

/// The names of the declared collections that are missing, or are different.
pub(super) async fn differing(broker: &Broker, service: &str, source: Source<'_>) -> Result<Vec<String>, Failure> {
    let Comparison { existing, declared, hints } = Comparison::read(broker, service, source).await?;
    let exists = |expected: &Collection| {
        let found = existing.iter().find(|collection| collection.name == expected.name);
        found
            .is_some_and(|found| Changes::between(slice::from_ref(found), slice::from_ref(expected), &hints).is_empty())
    };
    Ok(declared.into_iter().filter(|expected| !exists(expected)).map(|expected| expected.name).collect())
}

/// The arguments of `data generate`.
pub(super) struct Request<'w> {
    pub(super) name: &'w str,
    pub(super) source: Option<Source<'w>>,
    pub(super) directory: &'w Path,
    /// The values of `--rename`, such as `users.mail=email` or `users=people`.
    pub(super) renames: &'w [String],
    /// The values of `--drop`, such as `users.mail` or `users`.
    pub(super) drops: &'w [String],
    /// The values of `--fill`, such as `users.role=user`.
    pub(super) fills: &'w [String],
}

/// A generated migration, not yet written to a file.
struct Generated {
    text: String,
    risks: Vec<Risk>,
    removed_rules: Vec<String>,
}

/// The migrations that change the collections to match a source.
async fn generate(
    session: &Session,
    service: &str,
    source: Source<'_>,
    request: &Request<'_>,
) -> Result<Vec<Generated>, Failure> {
    let client = session.plain_client()?;
    let pending_files = migration_file::pending(
        migration_file::read_all(request.directory)?,
        &client.migrations(service).all().await?,
    )?;
    if let Some(file) = pending_files.first() {
        return Err(Failure::usage(format!(
            "{} is not applied yet: apply it first (`meshstore data migrate`), because {} is compared with the current collections",
            file.path.display(),
            source.noun()
        )));
    }
    let broker = client.broker(service);
    let Comparison { existing, declared, mut hints } = Comparison::read(&broker, service, source).await?;
    let mut finder = RenameFinder::new(request, !session.out.json);
    finder.collections(&existing, &declared, &mut hints)?;
    // The options for fields can only be checked once the renames of collections are resolved.
    if finder.undecided.is_empty() {
        let renamed = hints.renamed(&existing);
        finder.fields(&broker, &renamed, &declared, &mut hints).await?;
        hints::find_populated(&broker, &renamed, &declared, &mut hints).await?;
        let missing_fills = hints::find_fills(&broker, &renamed, &declared, request.fills, source, &mut hints).await?;
        finder.undecided.extend(missing_fills);
    }
    if !finder.undecided.is_empty() {
        return Err(Failure::usage(finder.undecided.join("\n")));
    }
    let mut migrations = Vec::new();
    let mut forecast = Forecast::default();
    for Changes { up, down } in Changes::between(&existing, &declared, &hints) {
        // Serialized through the type that parses migration files.
        let file = MigrationFile { description: String::new(), up, down: Down::Changes(down) };
        let text = yaml_section("up", &file.up, &hints.digits)? + &yaml_section("down", &file.down, &hints.digits)?;
        let removed_rules = losses::removed_rules(&forecast, &file.up, &existing)?;
        migrations.push(Generated { text, risks: forecast.risks(&file.up, Some(&file.down)), removed_rules });
    }
    Ok(migrations)
}

pub(super) async fn run(session: &Session, service: &str, request: &Request<'_>) -> Result<(), Failure> {
    let Request { name, source, directory, .. } = *request;
    if name.is_empty() || !name.chars().all(|char| char.is_ascii_alphanumeric() || matches!(char, '_' | '-')) {
        return Err(Failure::usage(format!(
            "{name:?} is not a valid name for a migration: use letters, digits, _ and -"
        )));
    }
    let migrations = match source {
        None => vec![Generated { text: TEMPLATE.into(), risks: vec![], removed_rules: vec![] }],
        Some(source) => generate(session, service, source, request).await?,
    };
    if let Some(source) = source.filter(|_| migrations.is_empty()) {
        let summary = || format!("nothing to do: the collections match {source}");
        return session.out.print(&json!({ "file": Value::Null }), summary);
    }
    let first = migration_file::read_all(directory)?.last().map_or(1, |file| file.version + 1);
    std::fs::create_dir_all(directory)?;
    let mut written = Vec::new();
    let mut losses = Vec::new();
    for (version, Generated { text, risks, removed_rules }) in (first..).zip(migrations) {
        let path = directory.join(format!("{version:04}_{name}.yaml"));
        std::fs::File::create_new(&path)?.write_all(text.as_bytes())?;
        written.push(path.display().to_string());
        let title = format!("migration {version}");
        if !risks.is_empty() {
            let broker = session.plain_client()?.broker(service);
            losses.extend(losses::count(&broker, &title, risks).await);
        }
        losses.extend(removed_rules.into_iter().map(|message| Loss::of_rules(&title, message)));
    }
    losses::warn(session, &losses);
    let losses: Vec<Value> = losses.iter().map(Loss::json).collect();
    let json = json!({ "file": written.first(), "version": first, "files": written, "losses": losses });
    session.out.print(&json, || {
        let summary = written.iter().map(|path| format!("wrote {path}: read it before you apply it"));
        summary.collect::<Vec<_>>().join("\n")
    })
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::file_kind::FileKind;

    use super::*;
    use crate::input;

    #[test]
    fn the_template_parses_with_its_examples_commented_or_uncommented() {
        let read = |text: &str| input::deserialize::<MigrationFile>(FileKind::Migration, text).unwrap();
        assert_eq!((read(TEMPLATE).up.len(), read(TEMPLATE).down), (0, Down::Changes(vec![])));
        let used = read(&TEMPLATE.replace("  # - ", "  - "));
        let Down::Changes(down) = used.down else { panic!("{used:?}") };
        assert_eq!((used.up.len(), down.len()), (3, 3));
    }

    #[test]
    fn numbers_keep_their_digits() {
        let json = r#"{"a":[12345678901234567890123,1.10,-5],"b":"12345678901234567890123"}"#;
        let mut digits = Digits::default();
        let value: Value = digits.read("text", json).unwrap();
        let text = yaml_section("up", &value, &digits).unwrap();
        assert_eq!(yaml::json(&text).unwrap(), format!("{{\"up\":{json}}}"), "{text}");
    }
}
