//! Imports a file into a namespace, and copies one namespace to another.

use std::{
    collections::{BTreeMap, HashMap},
    io::{BufRead, BufReader, Seek, SeekFrom},
};

use meshstore_api::{
    Error, limits,
    model::{
        file_kind::FileKind,
        kind,
        kv::DEFAULT_NAMESPACE,
        text_file::{Unreadable, Utf8, Values, beginning},
    },
};

use super::{
    Failure, OnProgress, Progress,
    line::{self, ParsedLine},
};
use crate::storage::{
    CountOptions, Expiring, Remote, SetEntry, SetManyOptions, SetResult, Storage,
    walk::{ValueCopy, Walk},
};

/// The maximum number of values in a batch.
const BATCH_VALUES: usize = 512;
/// A batch is written as soon as it has this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// The maximum length of a value in the file: with key and attributes, and with every byte escaped.
const MAX_LINE_BYTES: usize = 6 * (limits::VALUE_BYTES + limits::ATTRIBUTES_BYTES + limits::KEY_BYTES) + 1_024;

const _: () = assert!(BATCH_VALUES <= limits::CHANGES);
const _: () = assert!(BATCH_BYTES + limits::VALUE_BYTES + limits::ATTRIBUTES_BYTES < limits::TRANSACTION_BYTES);

/// What to do with a value whose key already exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IfExists {
    /// Overwrite it. Its attributes are merged, as with any write.
    Overwrite,
    /// Keep the existing value.
    Skip,
    /// Stop with an error.
    #[default]
    Fail,
}

/// The result of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// How many values were written.
    pub written: u64,
    /// How many values were skipped because their keys already existed.
    pub skipped: u64,
}

/// Writes the values of a file into a namespace, which is created if it does not exist. The values may follow each other, or be
/// in a JSON array. The file is read twice: first to check all of it, then to write.
///
/// Errors: `Line` if the file is invalid, in which case nothing was written; `Value` if the store refuses a value, also because
/// it already exists and `if_exists` is [`IfExists::Fail`]; others as for [`Storage::set_many`]. The import can be repeated
/// after an error.
pub async fn import<R: BufRead + Seek + Send>(
    storage: &dyn Storage,
    namespace: &str,
    source: &mut R,
    if_exists: IfExists,
    progress: OnProgress<'_>,
) -> Result<Imported, Failure> {
    let start = source.stream_position()?;
    let check_result = check(source);
    source.seek(SeekFrom::Start(start))?;
    // A file of another kind is reported as such, and not by its first syntax error.
    let total =
        check_result.map_err(|failure| match (failure, FileKind::Values.mistaken(&beginning(&mut *source))) {
            (Failure::Line { number, .. }, Some(problem)) => Failure::Line { number, what: problem },
            (failure, _) => failure,
        })?;
    let mut writer = Writer::new(storage, namespace, if_exists, total);
    let mut values = json_values(source);
    while let Some((line, text)) = values.next_value()? {
        if let ParsedLine::Value(entry) = parse(text, line)? {
            writer.add(line, entry).await?;
            progress(writer.progress);
        }
    }
    writer.end(progress).await
}

/// Copies all values of a namespace at one revision into another namespace, of the same store or another one.
///
/// Errors: `ViewTooOld` if the revision could not be kept readable until the end; others as for [`import`].
pub async fn copy_namespace(
    from: &dyn Storage,
    from_namespace: &str,
    to: &dyn Storage,
    to_namespace: &str,
    if_exists: IfExists,
    progress: OnProgress<'_>,
) -> Result<Imported, Failure> {
    let mut walk = Walk::whole(from, from_namespace, true).await?;
    let total = from.count(CountOptions::from(from_namespace)).await?;
    let mut writer = Writer::new(to, to_namespace, if_exists, total);
    let mut number = 0;
    while let Some(entries) = walk.next_copies().await? {
        for entry in entries {
            number += 1;
            writer.add(number, entry).await?;
        }
        progress(writer.progress);
    }
    writer.end(progress).await
}

fn json_values<R: BufRead>(source: &mut R) -> Values<BufReader<Utf8<&mut R>>> {
    Values::new(BufReader::new(Utf8::new(source)), MAX_LINE_BYTES)
}

/// Checks a whole file, and returns how many values it contains. Errors: the first error, with its line.
fn check(source: &mut impl BufRead) -> Result<u64, Failure> {
    let invalid = |number, problem: &str| Failure::Line { number, what: problem.into() };
    let mut reader = json_values(source);
    let mut values = 0;
    let mut is_first = true;
    let mut last_line = 0;
    let mut is_export = false;
    let mut ended = false;
    // The keys of an export are sorted, so comparing with the previous key finds duplicates. Other files may be in any order,
    // so all their keys are remembered.
    let mut previous_key = None;
    let mut seen = HashMap::new();
    while let Some((number, text)) = reader.next_value()? {
        last_line = number;
        if ended {
            return Err(invalid(number, "an export must not have anything after its last line"));
        }
        match parse(text, number)? {
            ParsedLine::Head if is_first => is_export = true,
            ParsedLine::Head => {
                return Err(invalid(number, "the first line of an export stands in the middle of the file"));
            }
            ParsedLine::End(_) if !is_export => {
                return Err(invalid(number, "the last line of an export has no matching first line"));
            }
            ParsedLine::End(end) if end.values != values => {
                let problem = format!("the export should have {} values, but has {values}", end.values);
                return Err(invalid(number, &problem));
            }
            ParsedLine::End(_) => ended = true,
            ParsedLine::Value(ValueCopy { entry: Expiring { write: entry, .. }, .. }) if is_export => {
                if previous_key.as_ref().is_some_and(|previous_key| *previous_key >= entry.key) {
                    let problem = "the keys of an export must be in ascending order, and this one is not; to import a \
                                file that you have edited, remove its first and last line";
                    return Err(invalid(number, problem));
                }
                previous_key = Some(entry.key);
                values += 1;
            }
            ParsedLine::Value(ValueCopy { entry: Expiring { write: entry, .. }, .. }) => {
                if let Some(first) = seen.insert(entry.key, number) {
                    return Err(invalid(number, &format!("this key is also in line {first}")));
                }
                values += 1;
            }
        }
        is_first = false;
    }
    match is_export && !ended {
        true => Err(invalid(last_line + 1, "the export is incomplete: its last line is missing")),
        false => Ok(values),
    }
}

fn parse(text: &str, number: u64) -> Result<ParsedLine, Failure> {
    line::parse(text).map_err(|error| Failure::Line { number: number + error.line - 1, what: error.problem })
}

impl From<Unreadable> for Failure {
    fn from(unreadable: Unreadable) -> Self {
        match unreadable {
            Unreadable::Wrong { line, what: problem } => Self::Line { number: line, what: problem },
            Unreadable::File(error) => Self::File(error),
        }
    }
}

/// Collects values into batches, and writes them.
struct Writer<'a> {
    storage: &'a dyn Storage,
    namespace: &'a str,
    if_exists: IfExists,
    /// The values that are not written yet, each with its line number.
    batch: Vec<(u64, ValueCopy)>,
    bytes: usize,
    imported: Imported,
    progress: Progress,
}

impl<'a> Writer<'a> {
    fn new(storage: &'a dyn Storage, namespace: &'a str, if_exists: IfExists, total: u64) -> Self {
        let progress = Progress { done: 0, of: total };
        Self { storage, namespace, if_exists, batch: vec![], bytes: 0, imported: Imported::default(), progress }
    }

    async fn add(&mut self, number: u64, copy: ValueCopy) -> Result<(), Failure> {
        let SetEntry { key, value, metadata, .. } = &copy.entry.write;
        self.bytes += key.len() + value.len() + metadata.as_ref().map_or(0, String::len);
        self.batch.push((number, copy));
        if self.batch.len() >= BATCH_VALUES || self.bytes >= BATCH_BYTES { self.write().await } else { Ok(()) }
    }

    async fn end(mut self, progress: OnProgress<'_>) -> Result<Imported, Failure> {
        self.write().await?;
        progress(self.progress);
        Ok(self.imported)
    }

    /// Writes the batch. A leased value is attached to its lease if the target allows that. Otherwise its time to live ends it.
    async fn write(&mut self) -> Result<(), Failure> {
        self.bytes = 0;
        let mut lines = HashMap::new();
        let mut unleased = Vec::new();
        let mut by_lease: BTreeMap<u64, Vec<ValueCopy>> = BTreeMap::new();
        for (number, copy) in std::mem::take(&mut self.batch) {
            lines.insert(copy.entry.write.key.clone(), number);
            match copy.lease.filter(|_| copy.entry.write.value.len() <= limits::LEASED_VALUE_BYTES) {
                Some(lease) => by_lease.entry(lease.id).or_default().push(copy),
                None => unleased.push(copy.entry),
            }
        }
        for (lease, copies) in by_lease {
            match self.attach(lease, &copies).await {
                Ok(Some(results)) => self.count(results, &lines)?,
                // The lease has ended, belongs to somebody else, or is full.
                Ok(None) | Err(Error::NotFound { .. } | Error::PermissionDenied(_) | Error::Refused(_)) => {
                    unleased.extend(copies.into_iter().map(|copy| copy.entry));
                }
                Err(error) => return Err(self.batch_failure(error, &lines)),
            }
        }
        if !unleased.is_empty() {
            let results = self.set(self.storage, unleased).await.map_err(|error| self.batch_failure(error, &lines))?;
            self.count(results, &lines)?;
        }
        self.progress.done += lines.len() as u64;
        Ok(())
    }

    /// Writes values with their lease. `None` if the target has no leases, or its lease of this id is a later one.
    async fn attach(&self, id: u64, copies: &[ValueCopy]) -> Result<Option<Vec<SetResult>>, Error> {
        let Some(client) = self.storage.cluster() else { return Ok(None) };
        let (lease, _) = client.leases().show(id).await?;
        if copies.iter().filter_map(|copy| copy.lease).any(|attachment| attachment.at_ms < lease.granted_at_ms) {
            return Ok(None);
        }
        let entries = copies.iter().map(|copy| Expiring::never(copy.entry.write.clone())).collect();
        self.set(&Remote::new(client.with_lease(id)), entries).await.map(Some)
    }

    async fn set(&self, storage: &dyn Storage, entries: Vec<Expiring<SetEntry>>) -> Result<Vec<SetResult>, Error> {
        let options = SetManyOptions {
            namespace: self.namespace.into(),
            metadata: None,
            overwrite: self.if_exists == IfExists::Overwrite,
            // With `per_key`, each result says whether its value was written or already existed. With `Fail`, the values are
            // written all or none.
            per_key: self.if_exists != IfExists::Fail,
            transaction: None,
        };
        let results = storage.set_expiring(entries.clone(), options.clone()).await?;
        if results.iter().any(|result| result.error == SetResult::LOST) {
            // The call was executed, but its results were lost. Repeating it has the same effect, and returns them.
            return storage.set_expiring(entries, options).await;
        }
        Ok(results)
    }

    /// Counts the values that were written or skipped. Errors: the first value that was refused.
    fn count(&mut self, results: Vec<SetResult>, lines: &HashMap<String, u64>) -> Result<(), Failure> {
        let mut first_failure = None;
        for result in results {
            match &result.error {
                none if none.is_empty() => self.imported.written += 1,
                error if self.if_exists == IfExists::Skip && *error == self.already_exists_message(&result.key) => {
                    self.imported.skipped += 1;
                }
                error => first_failure = first_failure.or(Some((result.key.clone(), error.clone()))),
            }
        }
        first_failure.map_or(Ok(()), |(key, error)| Err(self.value_failure(key, error, lines)))
    }

    /// Converts the error of a whole batch. If it names one of the values, the failure names it, too.
    fn batch_failure(&self, error: Error, lines: &HashMap<String, u64>) -> Failure {
        let is_named_in_error = |key: &&String| error.to_string() == self.already_exists_message(key);
        match lines.keys().find(is_named_in_error) {
            Some(key) => self.value_failure(key.clone(), error.to_string(), lines),
            None if self.imported.written > 0 => Failure::Batch { error, written: self.imported.written },
            None => Failure::Answer(error),
        }
    }

    fn value_failure(&self, key: String, error: String, lines: &HashMap<String, u64>) -> Failure {
        let number = lines.get(&key).copied().unwrap_or_default();
        Failure::Value { number, key, error, written: self.imported.written }
    }

    /// The error message for a value that already exists.
    fn already_exists_message(&self, key: &str) -> String {
        let namespace = if self.namespace.is_empty() { DEFAULT_NAMESPACE } else { self.namespace };
        Error::already_exists(kind::VALUE, format!("{key} in namespace {namespace}")).to_string()
    }
}
