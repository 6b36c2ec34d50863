//! Detects the character encoding of a table, and decodes it.

use encoding_rs::WINDOWS_1252;
use meshstore_api::model::text_file;

use super::{
    display_text,
    options::{Encoding, ReadOptions},
};

/// Refuses the files of Excel, LibreOffice and Numbers, by their first bytes.
pub(super) fn refuse_workbook(head: &[u8]) -> Result<(), String> {
    if head.starts_with(b"PK\x03\x04") || head.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(
            "is a workbook or another archive, not text: in the spreadsheet, choose File > Save As (or Export, \
                    or Download) and the format CSV UTF-8"
                .into(),
        );
    }
    Ok(())
}

pub(super) fn decode(bytes: Vec<u8>, options: &ReadOptions, notes: &mut Vec<String>) -> Result<String, String> {
    refuse_workbook(&bytes)?;
    let option = options.names.encoding;
    if let Some(Encoding(encoding)) = options.encoding {
        let (text, used, is_malformed) = encoding.decode(&bytes);
        return if is_malformed { Err(format!("is not in the encoding {}", used.name())) } else { Ok(text.into()) };
    }
    if std::str::from_utf8(&bytes).is_ok() || !looks_western(&bytes) {
        return text_file::text(bytes).map_err(|reason| format!("{reason}, or name its encoding with {option}"));
    }
    let (text, _) = WINDOWS_1252.decode_without_bom_handling(&bytes);
    let mut words = text.split(|char: char| char.is_ascii() && !char.is_ascii_alphabetic());
    let sample = display_text(words.find(|word| !word.is_ascii()).unwrap_or_default());
    notes.push(format!("is not UTF-8, and is read as windows-1252; if {sample} is wrong, set {option}"));
    Ok(text.into())
}

/// Whether bytes look like Windows-1252, which Excel saves in Western Europe and the Americas. Other scripts have long
/// runs outside ASCII.
fn looks_western(bytes: &[u8]) -> bool {
    let is_unassigned = |byte: &u8| matches!(byte, 0 | 0x81 | 0x8d | 0x8f | 0x90 | 0x9d);
    let is_foreign = |run: &[u8]| run.len() > 2 || matches!(run, [0xc2 | 0xc3, 0x80..=0xbf]);
    !bytes.iter().any(is_unassigned) && !bytes.split(u8::is_ascii).any(is_foreign)
}
