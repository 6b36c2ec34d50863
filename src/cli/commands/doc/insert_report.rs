//! Reports which documents were inserted, one part (insert request) at a time. Only a bounded number of results is held
//! in memory.
//!
//! JSON output is one object with a list, to which each part's results are appended as they arrive. Text output lists
//! the ids only if there is a single part, since a longer list would not be read. With several parts it shows the
//! count, followed by the rejected documents. The count is known only at the end, so the lines for those documents are
//! spooled to a temporary file.

use std::io::{self, Seek, SeekFrom, Write};

use meshstore_client::Inserted;
use serde_json::json;
use tempfile::SpooledTempFile;

use crate::{failure::Failure, output::visible};

/// How many bytes of lines are buffered in memory before they spill to a file.
const IN_MEMORY: usize = 256 << 10;

/// The report of an insertion, which is written to `out`.
pub(super) struct Report<W> {
    out: W,
    json: bool,
    parts: usize,
    /// How many documents were inserted.
    inserted: usize,
    /// How many documents were rejected individually, without failing the insert.
    refused: usize,
    /// Text only: the lines of the first part.
    first_part_lines: String,
    /// Text only: the lines of the refused documents.
    refused_lines: SpooledTempFile,
    /// The first error from writing the report. The insertion continues, but nothing more is reported until its end.
    error: Option<io::Error>,
}

impl<W: Write> Report<W> {
    pub(super) fn new(out: W, json: bool) -> Self {
        let refused_lines = SpooledTempFile::new(IN_MEMORY);
        Self {
            out,
            json,
            parts: 0,
            inserted: 0,
            refused: 0,
            first_part_lines: String::new(),
            refused_lines,
            error: None,
        }
    }

    /// How many documents were reported.
    pub(super) fn count(&self) -> usize {
        self.inserted + self.refused
    }

    /// Adds the results of a part.
    pub(super) fn add(&mut self, results: &[Inserted]) {
        let before = self.count();
        self.parts += 1;
        let refused = results.iter().filter(|result| !result.error.is_empty()).count();
        self.inserted += results.len() - refused;
        self.refused += refused;
        if self.error.is_none() {
            let added = if self.json { self.add_json(results, before == 0) } else { self.add_text(results) };
            self.error = added.err();
        }
    }

    fn add_json(&mut self, results: &[Inserted], first: bool) -> io::Result<()> {
        if results.is_empty() {
            return Ok(());
        }
        let items: Vec<String> =
            results.iter().map(|Inserted { id, error }| json!({ "id": id, "error": error }).to_string()).collect();
        write!(self.out, "{}{}", if first { "{\"results\":[" } else { "," }, items.join(","))?;
        self.out.flush()
    }

    fn add_text(&mut self, results: &[Inserted]) -> io::Result<()> {
        let mut all = String::new();
        let mut refused = String::new();
        for Inserted { id, error } in results {
            if error.is_empty() {
                all.push_str(&visible(id));
                all.push('\n');
            } else {
                let line = format!("not inserted: {}\n", visible(error));
                all.push_str(&line);
                refused.push_str(&line);
            }
        }
        self.first_part_lines = if self.parts == 1 { all } else { String::new() };
        self.refused_lines.write_all(refused.as_bytes())
    }

    /// Ends the report. Errors: `Unmet` if documents were rejected, even if standard output was closed; otherwise the
    /// error from writing to standard output.
    pub(super) fn end(mut self) -> Result<(), Failure> {
        let write_error = self.error.take();
        let ended = match &write_error {
            Some(_) if self.json => Ok(()),
            _ => self.finish(),
        };
        let all = self.count();
        match (self.refused, write_error) {
            (0, None) => Ok(ended?),
            (0, Some(error)) => Err(error.into()),
            (count, Some(error)) if !self.json => Err(Failure::Unmet(format!(
                "{count} of {all} documents were not inserted, and not all of them are listed: {error}"
            ))),
            (count, _) => Err(Failure::Unmet(format!("{count} of {all} documents were not inserted"))),
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        match (self.json, self.parts) {
            (true, _) if self.count() == 0 => writeln!(self.out, "{{\"results\":[]}}")?,
            (true, _) => writeln!(self.out, "]}}")?,
            (false, 1) => self.out.write_all(self.first_part_lines.as_bytes())?,
            (false, _) => {
                writeln!(self.out, "{} inserted", self.inserted)?;
                self.refused_lines.seek(SeekFrom::Start(0))?;
                io::copy(&mut self.refused_lines, &mut self.out)?;
            }
        }
        self.out.flush()
    }

    /// Ends the report of a failed insert, and returns the failure with the number of documents inserted before it.
    /// Partial JSON output is closed, so that it can be parsed; text output is printed only for a complete insert.
    /// `resumed_after` is the number of documents that an earlier command has dealt with.
    pub(super) fn abort(mut self, failure: Failure, resumed_after: usize) -> Failure {
        let all = self.count();
        if all == 0 {
            return failure;
        }
        if self.json && self.error.is_none() {
            // An output error must not hide the failure of the insertion.
            let _ = self.finish();
        }
        let rest = match &failure {
            Failure::Api(error) if error.may_have_applied() => "some of the later ones may have been, too",
            _ => "none of the later ones was",
        };
        let documents = match resumed_after {
            0 => format!("the first {all} documents"),
            _ => format!("the {all} documents after the first {resumed_after}"),
        };
        failure.after(&format!("of {documents}, {} were inserted, and {rest}", self.inserted))
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::Error;

    use super::*;

    fn inserted(id: &str) -> Inserted {
        Inserted { id: id.into(), error: String::new() }
    }

    fn refused(id: &str) -> Inserted {
        Inserted { id: id.into(), error: format!("{id} exists") }
    }

    /// The report's output for these parts, and its error message, if any.
    fn written(json: bool, parts: &[&[Inserted]]) -> (String, Option<String>) {
        let mut out = Vec::new();
        let mut report = Report::new(&mut out, json);
        parts.iter().for_each(|part| report.add(part));
        let end = report.end().err().map(|failure| failure.to_string());
        (String::from_utf8(out).unwrap(), end)
    }

    #[test]
    fn ids_are_listed_for_one_part_and_counted_for_several() {
        let result = [inserted("a"), refused("b")];
        let second_part = [inserted("c"), refused("d")];
        let unmet = |message: &str| Some(message.to_owned());
        assert_eq!(written(false, &[&result[..1]]), ("a\n".into(), None));
        assert_eq!(
            written(false, &[&result]),
            ("a\nnot inserted: b exists\n".into(), unmet("1 of 2 documents were not inserted"))
        );
        assert_eq!(
            written(false, &[&result, &second_part]),
            (
                "2 inserted\nnot inserted: b exists\nnot inserted: d exists\n".into(),
                unmet("2 of 4 documents were not inserted")
            )
        );
    }

    #[test]
    fn json_is_one_object_however_many_parts_there_are() {
        let parts = [inserted("a"), refused("b"), inserted("c\"")];
        let whole = json!({ "results": parts.iter().map(|result| json!({ "id": result.id, "error": result.error })).collect::<Vec<_>>() });
        for parts in [&[&parts[..]][..], &[&parts[..1], &parts[1..]], &[&parts[..2], &parts[2..]]] {
            assert_eq!(written(true, parts).0, format!("{whole}\n"));
        }
        assert_eq!(written(true, &[&[]]).0, "{\"results\":[]}\n");
    }

    #[test]
    fn a_failure_reports_the_results_before_it() {
        for (json, expected) in [(true, "{\"results\":[{\"error\":\"\",\"id\":\"a\"}]}\n"), (false, "")] {
            let mut out = Vec::new();
            let mut report = Report::new(&mut out, json);
            report.add(&[inserted("a")]);
            let failure = report.abort(Failure::usage("line 2: no"), 0).to_string();
            assert_eq!(
                failure,
                "line 2: no; of the first 1 documents, 1 were inserted, and none of the later ones was"
            );
            assert_eq!(String::from_utf8(out).unwrap(), expected);
            let mut out = Vec::new();
            let failure = Report::new(&mut out, json).abort(Error::Unknown("gone".into()).into(), 0);
            assert!(matches!(failure, Failure::Api(_)) && out.is_empty(), "nothing was done before");
        }
    }

    /// Accepts a number of writes, then fails with a broken pipe.
    struct ClosingPipe(usize);

    impl Write for ClosingPipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 = self.0.checked_sub(1).ok_or(io::ErrorKind::BrokenPipe)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn an_insert_continues_when_its_output_is_closed() {
        for json in [false, true] {
            for writes in 0..4 {
                let mut report = Report::new(ClosingPipe(writes), json);
                (0..5).for_each(|_| report.add(&[inserted("a")]));
                assert_eq!(report.count(), 5);
                assert!(matches!(report.end(), Err(Failure::OutputClosed)) || !json && writes > 0);
                let mut report = Report::new(ClosingPipe(writes), json);
                (0..5).for_each(|_| report.add(&[refused("a")]));
                assert!(matches!(report.end(), Err(Failure::Unmet(_))));
            }
        }
    }

    #[test]
    fn a_million_results_are_not_held_in_memory() {
        let part: Vec<Inserted> = (0..1_000).map(|n| if n % 2 == 0 { inserted("id") } else { refused("id") }).collect();
        for json in [false, true] {
            let mut report = Report::new(io::sink(), json);
            for _ in 0..1_000 {
                report.add(&part);
                assert!(report.first_part_lines.capacity() < 64 << 10);
            }
            assert_eq!((report.count(), report.refused), (1_000_000, 500_000));
            assert_eq!(report.refused_lines.is_rolled(), !json, "the lines are in a file");
        }
    }
}
