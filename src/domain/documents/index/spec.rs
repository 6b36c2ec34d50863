//! Declared indexes: checks them, and names those without a name.

use meshstore_api::{
    Error, Result, limits,
    model::{document::IndexSpec, query::SortField},
};

use crate::{
    check,
    documents::{
        collection,
        filter::Matcher,
        json::path::{self, Path},
        text,
    },
};

/// Longest filter of an index, in bytes of JSON.
const FILTER_BYTES: usize = 4 << 10;
/// Longest name that is made of fields, in bytes.
const NAME_BYTES: usize = limits::ID_BYTES;

/// Checks specs, and fills in missing names. Errors: `InvalidArgument`.
pub(in crate::documents) fn check_all(specs: &[IndexSpec]) -> Result<Vec<IndexSpec>> {
    let specs: Vec<IndexSpec> = specs.iter().enumerate().map(|(at, spec)| checked(spec, at)).collect::<Result<_>>()?;
    collection::check_names(&specs)?;
    match specs.iter().filter(|spec| spec.text.is_some()).nth(1) {
        Some(second) => Err(Error::invalid("indexes", &second.name, "must not be a second text index")),
        None => Ok(specs),
    }
}

fn checked(spec: &IndexSpec, at: usize) -> Result<IndexSpec> {
    let place = format!("indexes[{at}]");
    let IndexSpec { name, fields, unique, filter, text } = spec;
    let most = if text.is_some() { text::FIELDS } else { limits::INDEX_FIELDS };
    check::check_some(&format!("{place}.fields"), fields.len(), most)?;
    let mut seen = Vec::new();
    for SortField { field, .. } in fields {
        let place = format!("{place}.fields");
        match path::parse(&place, field)? {
            path @ Path::Of(_) if !seen.contains(&path) => seen.push(path),
            Path::Of(_) => return Err(Error::invalid(place, field, "must not appear twice")),
            Path::Id | Path::Known(_) => {
                return Err(Error::invalid(place, field, "must be a field of the document itself"));
            }
        }
    }
    let wrong = |rule: String| Error::invalid(format!("{place}.filter"), "", rule);
    if filter.len() > FILTER_BYTES {
        return Err(wrong(format!("must be at most {FILTER_BYTES} bytes long, is {}", filter.len())));
    }
    if !Matcher::parse(filter).map_err(|error| inside(&place, error))?.can_be_of_an_index() {
        return Err(wrong("must test only the content of the documents, without $regex and $text".into()));
    }
    let declared = text.as_ref().map(|text| text::checked(&format!("{place}.text"), text, fields.len())).transpose()?;
    if text.is_some() && (*unique || !filter.trim().is_empty() || fields.iter().any(|field| field.descending)) {
        let rule = "covers all documents and has no order: the index must not be unique, descending, or have a filter";
        return Err(Error::invalid(format!("{place}.text"), "", rule));
    }
    let name = if name.is_empty() { name_of(fields, text.is_some()) } else { name.clone() };
    if name.len() > NAME_BYTES {
        let rule =
            format!("is needed, with at most {NAME_BYTES} bytes: the fields are too long to make a name of them");
        return Err(Error::invalid(format!("{place}.name"), "", rule));
    }
    check::check_name(&format!("{place}.name"), &name, NAME_BYTES)?;
    if name.chars().any(char::is_control) || name.trim().is_empty() {
        return Err(Error::invalid(format!("{place}.name"), name, "must not be blank or contain control characters"));
    }
    Ok(IndexSpec { name, fields: fields.clone(), unique: *unique, filter: filter.trim().to_owned(), text: declared })
}

/// The same error, with the place of the spec in front of its field.
fn inside(place: &str, error: Error) -> Error {
    match error {
        Error::InvalidArgument { field, value, rule } => {
            Error::InvalidArgument { field: format!("{place}.{field}"), value, rule }
        }
        error => error,
    }
}

/// The name of an index that is declared without one.
pub(in crate::documents) fn auto_name(spec: &IndexSpec) -> String {
    name_of(&spec.fields, spec.text.is_some())
}

/// A name made of the fields, as MongoDB does it.
fn name_of(fields: &[SortField], text: bool) -> String {
    let kind = |descending| match (text, descending) {
        (true, _) => "text",
        (false, false) => "1",
        (false, true) => "-1",
    };
    let part = |SortField { field, descending }: &SortField| format!("{field}_{}", kind(*descending));
    fields.iter().map(part).collect::<Vec<_>>().join("_")
}
