//! `meshstore data generate`: writes a migration file.
//!
//! [`diff`] compares collections, [`hints`] asks for what that cannot show.

mod diff;
mod hints;

use std::{io::Write, path::Path};

use meshstore_api::{
    limits,
    model::{
        digits::Digits,
        document::Collection,
        migration::{Down, MigrationFile},
    },
};
use meshstore_client::Client;
use meshstore_domain::yaml;
use meshstore_embedded::Loopback;
use meshstore_platform::Environment;
use serde::Serialize;
use serde_json::{Value, json};

use self::diff::{Changes, Said};
use super::migration_file;
use crate::{
    commands::backup::in_private,
    failure::Failure,
    input,
    output::{digits::written, parsed, visible},
    session::Session,
};

const EMPTY: &str = "\
# What is done, in this order; docs/migrations.md has all changes.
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

/// A part of a file, in YAML.
fn part_of(name: &str, part: &impl Serialize, digits: &Digits) -> Result<String, Failure> {
    let part = parsed(&digits.written(part)?);
    let text = yaml::written(&json!({ name: part })).map_err(Failure::Failed)?;
    Ok(written(&text).into_owned())
}

/// The collections that a manifest declares, as an empty temporary node creates them.
async fn declared(service: &str, manifest: &Path) -> Result<Vec<Collection>, Failure> {
    let text = input::file_text(&manifest.to_string_lossy(), limits::VALUE_BYTES)?;
    in_private(&Environment::real(), &std::env::temp_dir(), async |directory| {
        let node = Loopback::open(&directory).await?;
        let read = async {
            let broker = Client::connect([node.endpoint()]).await?.broker(service);
            let applied = broker.apply_manifest(&text, (false, false)).await?;
            match applied.collections.iter().find(|one| !one.error.is_empty()) {
                Some(one) => Err(Failure::usage(format!("{}: {}", one.name, one.error))),
                None => Ok(broker.all_collections(service).await?),
            }
        };
        let read = read.await;
        node.close().await.map_err(Failure::from).and(read)
    })
    .await
}

/// The arguments of `data generate`.
pub(super) struct Wanted<'w> {
    pub(super) name: &'w str,
    pub(super) manifest: Option<&'w Path>,
    pub(super) directory: &'w Path,
    /// Like `users.mail=email`.
    pub(super) renames: &'w [String],
    /// Like `users.role=user`.
    pub(super) fills: &'w [String],
}

/// The texts of migrations that change the collections to match a manifest, and possible renames to look at.
async fn compared(
    session: &Session,
    service: &str,
    manifest: &Path,
    wanted: &Wanted<'_>,
) -> Result<(Vec<String>, Vec<String>), Failure> {
    let client = session.outside()?;
    let waiting =
        migration_file::pending(migration_file::all(wanted.directory)?, &client.migrations(service).all().await?)?;
    if let Some(file) = waiting.first() {
        return Err(Failure::usage(format!(
            "{} is not applied yet: apply it first (`meshstore data migrate`), because the manifest is compared with the current collections",
            file.path.display()
        )));
    }
    let broker = client.broker(service);
    let mut there = broker.all_collections(service).await?;
    let mut declared = declared(service, manifest).await?;
    let mut said = Said::default();
    for one in there.iter_mut().chain(&mut declared) {
        one.schema = said.digits.held(&one.schema);
        one.indexes.iter_mut().for_each(|index| index.spec.filter = said.digits.held(&index.spec.filter));
    }
    let open = hints::renamed(&there, &declared, wanted.renames, &mut said, !session.out.json)?;
    hints::held(&broker, &there, &declared, &mut said).await?;
    hints::filled(&broker, &there, &declared, wanted.fills, &mut said).await?;
    let mut texts = Vec::new();
    for Changes { up, down } in Changes::between(&there, &declared, &said) {
        // As it is read again.
        let file = MigrationFile { description: String::new(), up, down: Down::Changes(down) };
        texts.push(part_of("up", &file.up, &said.digits)? + &part_of("down", &file.down, &said.digits)?);
    }
    Ok((texts, open))
}

pub(super) async fn run(session: &Session, service: &str, wanted: &Wanted<'_>) -> Result<(), Failure> {
    let Wanted { name, manifest, directory, .. } = *wanted;
    if name.is_empty() || !name.chars().all(|one| one.is_ascii_alphanumeric() || matches!(one, '_' | '-')) {
        return Err(Failure::usage(format!(
            "{:?} is not a valid name for a migration: use letters, digits, _ and -",
            visible(name)
        )));
    }
    let (texts, open) = match manifest {
        None => (vec![EMPTY.to_owned()], vec![]),
        Some(manifest) => compared(session, service, manifest, wanted).await?,
    };
    if let Some(manifest) = manifest.filter(|_| texts.is_empty()) {
        let told = || format!("nothing to do: the collections match {}", manifest.display());
        return session.out.answer(&json!({ "file": Value::Null }), told);
    }
    let first = migration_file::all(directory)?.last().map_or(1, |file| file.version + 1);
    std::fs::create_dir_all(directory)?;
    let mut written = Vec::new();
    for (version, text) in (first..).zip(&texts) {
        let path = directory.join(format!("{version:04}_{name}.yaml"));
        std::fs::File::create_new(&path)?.write_all(text.as_bytes())?;
        written.push(path.display().to_string());
    }
    let json = json!({ "file": written.first(), "version": first, "files": written, "open": open });
    session.out.answer(&json, || {
        let told = written.iter().map(|path| format!("wrote {path}: read it before you apply it"));
        told.chain(open.iter().map(|open| visible(open).into_owned())).collect::<Vec<_>>().join("\n")
    })
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::file_kind::FileKind;

    use super::*;

    #[test]
    fn a_file_to_begin_with_can_be_used_as_it_invites() {
        let read = |text: &str| input::described::<MigrationFile>(FileKind::Migration, text).unwrap();
        assert_eq!((read(EMPTY).up.len(), read(EMPTY).down), (0, Down::Changes(vec![])));
        let used = read(&EMPTY.replace("  # - ", "  - "));
        let Down::Changes(down) = used.down else { panic!("{used:?}") };
        assert_eq!((used.up.len(), down.len()), (3, 3));
    }

    #[test]
    fn numbers_keep_their_digits() {
        let json = r#"{"a":[12345678901234567890123,1.10,-5],"b":"12345678901234567890123"}"#;
        let mut digits = Digits::default();
        let value: Value = digits.read("text", json).unwrap();
        let text = part_of("up", &value, &digits).unwrap();
        assert_eq!(yaml::json(&text).unwrap(), format!("{{\"up\":{json}}}"), "{text}");
    }
}
