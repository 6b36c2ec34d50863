//! `meshstore kv export` and `import`: transfers a namespace to or from a file of JSON lines.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Seek},
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use indicatif::ProgressBar;
use meshstore_api::Error;
use meshstore_client::storage::{
    Remote,
    transfer::{self, Exported, Imported, Progress},
};
use serde_json::json;

use crate::{
    failure::Failure,
    input,
    output::{
        atomic_file::{AtomicFile, file_error},
        progress, terminal,
    },
    session::Session,
};

/// The maximum number of export attempts: it restarts if its revision expires before the end (`ViewTooOld`).
const MAX_ATTEMPTS: u32 = 3;

#[derive(Args, Debug)]
#[command(after_help = "\
            The file has one JSON object per line for each value with its attributes, lease and remaining time to \
            live, all as of one revision. The first line names that revision, the last one the number of values. Older \
            versions, times and version numbers are not exported. The file gets its name only when it is complete.\n\n\
            Examples:\n  \
            meshstore kv export users users.jsonl\n  \
            meshstore kv export users | jq -r '.key // empty'")]
pub(crate) struct Export {
    /// Namespace to export
    namespace: String,
    /// File to create; it must not exist yet. - is standard output [default: standard output]
    file: Option<PathBuf>,
}

#[derive(Args, Debug)]
#[command(after_help = "\
            The file is an export, or has objects like these in any order, one per line or in an array:\n\n  \
            {\"key\": \"user:1\", \"value\": {\"name\": \"Ada\"}, \"metadata\": {\"source\": \"import\"}}\n  \
            {\"key\": \"logo\", \"bytes\": \"iVBORw0KGgo=\"}\n\n\
            The whole file is checked before anything is written, and errors name the line. Then the values are \
            written in batches. After an interruption, run the import again with --if-exists skip or overwrite.\n\n\
            A leased value is attached to its lease again. If that has ended, is full or is not yours, the value \
            expires after the time that the lease had left.\n\n\
            Examples:\n  \
            meshstore kv import users users.jsonl\n  \
            meshstore kv import users users.jsonl --if-exists skip\n  \
            meshstore kv export users | meshstore kv import people -")]
pub(crate) struct Import {
    /// Namespace to import into; created if it does not exist
    namespace: String,
    /// File to import; - reads standard input
    file: PathBuf,
    /// What to do with a value whose key already exists
    #[arg(long, value_enum, value_name = "WHAT", default_value_t)]
    if_exists: IfExists,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum IfExists {
    /// Overwrite it, and merge its attributes
    Overwrite,
    /// Keep the existing value
    Skip,
    /// Stop the import
    #[default]
    Fail,
}

impl From<IfExists> for transfer::IfExists {
    fn from(if_exists: IfExists) -> Self {
        match if_exists {
            IfExists::Overwrite => Self::Overwrite,
            IfExists::Skip => Self::Skip,
            IfExists::Fail => Self::Fail,
        }
    }
}

/// A progress bar, and the callback that updates it.
fn bar() -> (ProgressBar, impl FnMut(Progress) + Send) {
    let bar = ProgressBar::new(0).with_prefix("values");
    bar.set_style(progress::style("{prefix:>14} [{bar:30}] {human_pos}/{human_len} {per_sec} {eta}"));
    let callback_bar = bar.clone();
    (bar, move |Progress { done, of }: Progress| {
        callback_bar.set_length(of.max(done));
        callback_bar.set_position(done);
    })
}

impl Export {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let storage = Remote::new(session.reader()?);
        let Self { namespace, file } = self;
        let Some(file) = file.filter(|file| file != Path::new("-")) else {
            let mut out = BufWriter::new(terminal::stdout());
            transfer::export(&storage, &namespace, &mut out, &mut |_| ()).await?;
            return Ok(());
        };
        let (bar, mut progress) = bar();
        let mut attempts = 1;
        let (out, Exported { revision, values }) = loop {
            let mut out = BufWriter::new(AtomicFile::create(&file, "an export")?);
            match transfer::export(&storage, &namespace, &mut out, &mut progress).await {
                Ok(exported) => break (out, exported),
                Err(transfer::Failure::Answer(Error::ViewTooOld { .. })) if attempts < MAX_ATTEMPTS => attempts += 1,
                Err(failure) => return Err(failure.into()),
            }
        };
        let out = out.into_inner().map_err(|error| file_error(error.error(), &file))?;
        out.commit(|_| Ok(()))?;
        bar.finish_and_clear();
        let json = json!({ "file": file, "revision": revision, "values": values });
        session.out.print(&json, || format!("{values} values as of revision {revision} in {}", file.display()))
    }
}

impl Import {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let storage = Remote::new(session.writer()?);
        let Self { namespace, file, if_exists } = self;
        let mut source = BufReader::new(source(&file)?);
        // Even the export of an empty namespace has two lines, so this is what a pipe from a failed command looks like.
        if source.fill_buf()?.is_empty() {
            return Err(Failure::usage(format!(
                "{} is empty, so it is no export",
                input::name(&file.to_string_lossy())
            )));
        }
        let (bar, mut progress) = bar();
        let result = transfer::import(&storage, &namespace, &mut source, if_exists.into(), &mut progress).await;
        bar.finish_and_clear();
        let Imported { written, skipped } = result.map_err(|failure| match failure {
            transfer::Failure::Answer(_) | transfer::Failure::File(_) => failure.into(),
            failure => Failure::from(failure).in_file(&file.to_string_lossy()),
        })?;
        session.out.print(&json!({ "written": written, "skipped": skipped }), || match skipped {
            0 => format!("{written} values written"),
            _ => format!("{written} values written, {skipped} already existed"),
        })
    }
}

/// Opens the input so that it can be read twice. Standard input and other pipes are first copied to a temporary file.
fn source(file: &Path) -> Result<File, Failure> {
    if file == Path::new("-") {
        return spool(io::stdin().lock());
    }
    let opened = File::open(file);
    let opened = opened.map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
    if opened.metadata()?.is_file() { Ok(opened) } else { spool(opened) }
}

fn spool(mut from: impl io::Read) -> Result<File, Failure> {
    let mut temporary = tempfile::tempfile()?;
    io::copy(&mut from, &mut temporary)?;
    temporary.rewind()?;
    Ok(temporary)
}

impl From<transfer::Failure> for Failure {
    fn from(failure: transfer::Failure) -> Self {
        match failure {
            transfer::Failure::Answer(error) => Self::Api(error),
            transfer::Failure::Line { .. } => Self::usage(failure.to_string()),
            transfer::Failure::Value { .. } | transfer::Failure::Batch { .. } => Self::Unmet(failure.to_string()),
            // Includes a closed standard output.
            transfer::Failure::File(error) => error.into(),
        }
    }
}
