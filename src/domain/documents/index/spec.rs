//! Validates index specs, and generates names for unnamed indexes.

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
const MAX_FILTER_BYTES: usize = 4 << 10;
/// Maximum length of an index name, whether given or generated, in bytes.
const MAX_NAME_BYTES: usize = limits::ID_BYTES;

/// Checks specs, and fills in missing names. Errors: `InvalidArgument`.
pub(in crate::documents) fn check_all(specs: &[IndexSpec]) -> Result<Vec<IndexSpec>> {
    let specs: Vec<IndexSpec> =
        specs.iter().enumerate().map(|(position, spec)| normalize(spec, position)).collect::<Result<_>>()?;
    collection::check_names(&specs)?;
    match specs.iter().filter(|spec| spec.text.is_some()).nth(1) {
        Some(second) => Err(Error::invalid("indexes", &second.name, "must not be a second text index")),
        None => Ok(specs),
    }
}

fn normalize(spec: &IndexSpec, position: usize) -> Result<IndexSpec> {
    let location = format!("indexes[{position}]");
    let IndexSpec { name, fields, unique, filter, text } = spec;
    let max_fields = if text.is_some() { text::MAX_FIELDS } else { limits::INDEX_FIELDS };
    check::check_nonempty_count(&format!("{location}.fields"), fields.len(), max_fields)?;
    let mut seen = Vec::new();
    for SortField { field, .. } in fields {
        let location = format!("{location}.fields");
        match path::parse(&location, field)? {
            path @ Path::Member(_) if !seen.contains(&path) => seen.push(path),
            Path::Member(_) => return Err(Error::invalid(location, field, "must not appear twice")),
            Path::Id | Path::Builtin(_) => {
                return Err(Error::invalid(location, field, "must be a field of the document itself"));
            }
        }
    }
    let invalid = |rule: String| Error::invalid(format!("{location}.filter"), "", rule);
    if filter.len() > MAX_FILTER_BYTES {
        return Err(invalid(format!("must be at most {MAX_FILTER_BYTES} bytes long, is {}", filter.len())));
    }
    if !Matcher::parse_stored(filter).map_err(|error| prefix_error(&location, error))?.suits_partial_index() {
        return Err(invalid("must test only the content of the documents, without $regex and $text".into()));
    }
    let text_index =
        text.as_ref().map(|text| text::normalize(&format!("{location}.text"), text, fields.len())).transpose()?;
    if text.is_some() && (*unique || !filter.trim().is_empty() || fields.iter().any(|field| field.descending)) {
        let rule = "covers all documents and has no order: the index must not be unique, descending, or have a filter";
        return Err(Error::invalid(format!("{location}.text"), "", rule));
    }
    let name = if name.is_empty() { name_from_fields(fields, text.is_some()) } else { name.clone() };
    if name.len() > MAX_NAME_BYTES {
        let rule =
            format!("is needed, with at most {MAX_NAME_BYTES} bytes: the fields are too long to make a name of them");
        return Err(Error::invalid(format!("{location}.name"), "", rule));
    }
    check::check_name(&format!("{location}.name"), &name, MAX_NAME_BYTES)?;
    if name.chars().any(char::is_control) || name.trim().is_empty() {
        return Err(Error::invalid(
            format!("{location}.name"),
            name,
            "must not be blank or contain control characters",
        ));
    }
    Ok(IndexSpec { name, fields: fields.clone(), unique: *unique, filter: filter.trim().to_owned(), text: text_index })
}

/// Prepends `location` to the field of an `InvalidArgument` error.
fn prefix_error(location: &str, error: Error) -> Error {
    match error {
        Error::InvalidArgument { field, value, rule } => {
            Error::InvalidArgument { field: format!("{location}.{field}"), value, rule }
        }
        error => error,
    }
}

/// The name of an index that is declared without one.
pub(in crate::documents) fn auto_name(spec: &IndexSpec) -> String {
    name_from_fields(&spec.fields, spec.text.is_some())
}

/// Generates a name from the fields, as MongoDB does.
fn name_from_fields(fields: &[SortField], text: bool) -> String {
    let kind = |descending| match (text, descending) {
        (true, _) => "text",
        (false, false) => "1",
        (false, true) => "-1",
    };
    let part = |SortField { field, descending }: &SortField| format!("{field}_{}", kind(*descending));
    fields.iter().map(part).collect::<Vec<_>>().join("_")
}
