//! Master key files: adds a key to a file, and loads a file for the commands that inspect a stopped node's data
//! directory.

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

use clap::Args;
use meshstore_api::model::text_file;
use meshstore_platform::{
    Environment,
    config::MasterKeySource,
    encryption::{Keyring, new_key},
};
use serde_json::json;

use crate::{
    failure::Failure,
    input::pipe,
    output::{
        Output,
        atomic_file::{AtomicFile, file_error},
        time,
    },
};

#[derive(Args, Debug)]
pub(crate) struct KeyFileArgs {
    /// File with the master keys of directories that are encrypted; - for standard input
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl KeyFileArgs {
    /// The real environment, with these keys.
    pub(crate) fn environment(self) -> Result<Environment, Failure> {
        let Some(file) = self.key_file else { return Ok(Environment::real()) };
        let file = if pipe::is_dash(&file) { "/dev/stdin".into() } else { file };
        Ok(Environment::real().with_keyring(Keyring::for_reading(MasterKeySource::File(file))?))
    }
}

pub(super) fn add_key(out: &Output, file: &Path) -> Result<(), Failure> {
    let (id, key) = new_key()?;
    let line = format!("{key}  # {id}, created {}", time(Environment::real().clock.wall_ms()));
    if pipe::is_dash(file) {
        return out.print(&json!({ "key": key, "key_id": id.to_string() }), || line);
    }
    let mut old_keys = String::new();
    let mut new = if file.exists() {
        // Refuses a file that holds something else.
        Keyring::for_reading(MasterKeySource::File(file.into()))?;
        let bytes = fs::read(file).map_err(|error| file_error(&error, file))?;
        old_keys = text_file::text(bytes).map_err(|reason| Failure::Failed(format!("{}: {reason}", file.display())))?;
        AtomicFile::replace(file)?
    } else {
        AtomicFile::create(file, "a new key")?
    };
    write!(new, "{line}\n{old_keys}")?;
    new.commit(|_| Ok(()))?;
    out.print(&json!({ "file": file, "key_id": id.to_string() }), || {
        let next = match old_keys.is_empty() {
            true => "name it as key_file under [encryption] in cluster.toml, and start the nodes with it".to_owned(),
            false => format!("give it to the nodes, and run `meshstore encryption rotate --key-id {id}`"),
        };
        format!("added the key {id} to {}\nNext: keep a copy of the file in a safe place, {next}.", file.display())
    })
}
