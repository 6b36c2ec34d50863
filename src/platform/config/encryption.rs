//! `[encryption]`: where the master keys for encryption at rest come from. [`crate::encryption`] reads them.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use serde::Deserialize;
use toml::Spanned;

use super::{Backup, Invalid, file::Source};
use crate::encryption::is_key;

/// Encryption at rest on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Encryption {
    /// Where the master keys come from.
    pub keys: MasterKeySource,
    /// Whether new files are encrypted. If not, the keys only decrypt existing files.
    pub on: bool,
    /// Whether the node makes and sends unencrypted backups without an explicit request each time.
    pub unencrypted_backups: bool,
}

/// Where master keys come from.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MasterKeySource {
    /// A file with one key on each line.
    File(PathBuf),
    /// A program that prints the keys in the format of a key file.
    Command {
        /// The program.
        program: PathBuf,
        /// Its arguments. They may be secret, so they are never shown.
        arguments: Vec<String>,
    },
    /// A random key that only this process knows: for temporary files.
    Process,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EncryptionTable {
    key_file: Option<String>,
    /// Any value, since the parser's error for a wrong type would print it, and it may be secret.
    key_command: Option<toml::Value>,
    on: Option<bool>,
    unencrypted_backups: Option<bool>,
}

pub(super) fn read(
    source: &Source<'_>,
    table: &Spanned<EncryptionTable>,
    backup: Option<&Backup>,
) -> Result<Encryption, Invalid> {
    let invalid = |rule: &str| source.invalid(&table.span(), rule);
    let EncryptionTable { key_file, key_command, on, unencrypted_backups } = table.get_ref();
    let directory = source.path.parent().unwrap_or(Path::new(""));
    let keys = match (key_file, key_command) {
        (Some(file), None) if file.is_empty() || is_key(file) => {
            return Err(invalid(
                "key_file must be the path of a file; `meshstore encryption new-key FILE` creates one",
            ));
        }
        (Some(file), None) => MasterKeySource::File(directory.join(file)),
        (None, Some(argv)) => command(argv, directory).ok_or_else(|| {
            invalid(r#"key_command must be a list of a program and its arguments, like ["vault", "kv", "get", "..."]"#)
        })?,
        _ => return Err(invalid("[encryption] needs either key_file or key_command")),
    };
    let encryption =
        Encryption { keys, on: on.unwrap_or(true), unencrypted_backups: unencrypted_backups.unwrap_or(false) };
    if encryption.guards_backups() && backup.is_some_and(|backup| backup.recipients.is_empty()) {
        return Err(invalid(
            "the data would be encrypted, but its backups would not: add recipients under [backup], or write \
             unencrypted_backups = true under [encryption]",
        ));
    }
    Ok(encryption)
}

fn command(argv: &toml::Value, directory: &Path) -> Option<MasterKeySource> {
    let argv: Vec<String> = argv.clone().try_into().ok()?;
    let (program, arguments) = argv.split_first().filter(|(program, _)| !program.is_empty() && !is_key(program))?;
    // A bare name is looked up in PATH.
    let program = if program.contains('/') { directory.join(program) } else { program.into() };
    Some(MasterKeySource::Command { program, arguments: arguments.to_vec() })
}

impl Encryption {
    /// Encryption with a random key of this process, for files that need not be readable after it exits.
    pub fn temporary() -> Self {
        Self { keys: MasterKeySource::Process, on: true, unencrypted_backups: true }
    }

    /// Whether an unencrypted backup has to be requested explicitly.
    pub fn guards_backups(&self) -> bool {
        self.on && !self.unencrypted_backups
    }

    /// Replaces `{node}` with the id of a node.
    pub(super) fn for_node(mut self, id: u64) -> Self {
        let substitute = |text: &str| text.replace("{node}", &id.to_string());
        match &mut self.keys {
            MasterKeySource::File(path) => {
                *path = path.to_str().map_or_else(|| path.clone(), |text| substitute(text).into())
            }
            MasterKeySource::Command { arguments, .. } => {
                arguments.iter_mut().for_each(|word| *word = substitute(word))
            }
            MasterKeySource::Process => {}
        }
        self
    }
}

impl fmt::Display for MasterKeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "the key file {}", path.display()),
            Self::Command { program, .. } => write!(f, "the key command {}", program.display()),
            Self::Process => f.write_str("this process"),
        }
    }
}

impl fmt::Debug for MasterKeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
