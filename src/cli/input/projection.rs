//! Which fields of documents are shown: `--only`, `--without`, or a projection as in mongosh.

use clap::Args;
use meshstore_notation::syntax::members;

use crate::{failure::Failure, input};

/// Selects fields of the result.
#[derive(Args, Clone, Debug)]
pub(crate) struct ProjectionArgs {
    /// Fields to show or to leave out, such as '{item: 1, _id: 0}' [default: all fields]
    #[arg(conflicts_with_all = ["only", "without"])]
    projection: Option<String>,
    /// Show only these fields and the ID; separate several with commas
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = name)]
    only: Vec<String>,
    /// Show all fields except these
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = name)]
    without: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Projection {
    pub(crate) only: Vec<String>,
    pub(crate) without: Vec<String>,
}

impl ProjectionArgs {
    pub(crate) fn fields(self) -> Result<Projection, Failure> {
        match self.projection {
            Some(argument) => parse(&argument),
            None => Ok(Projection { only: self.only, without: self.without }),
        }
    }
}

/// One name of a comma-separated list; spaces around it are removed.
pub(crate) fn name(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        text if text.starts_with(['{', '[', '"']) => Err("separate the names with commas, like item,at"),
        text => Ok(text.into()),
    }
}

fn parse(argument: &str) -> Result<Projection, Failure> {
    let invalid = || Failure::usage("a projection gives each field 1 or 0, like '{item: 1, _id: 0}'");
    let json = input::mongosh("projection", argument)?;
    let mut projection = Projection::default();
    for (field, value) in members(&json).ok_or_else(invalid)? {
        match value {
            "1" | "true" => projection.only.push(field.into()),
            "0" | "false" => projection.without.push(field.into()),
            _ => return Err(invalid()),
        }
    }
    Ok(projection)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_projection_becomes_lists_of_fields() {
        let Projection { only, without } = parse("{item: 1, a.b: true, _id: 0}").unwrap();
        assert_eq!(only, ["item", "a.b"]);
        assert_eq!(without, ["_id"]);
        assert!(parse("{tags: {$slice: 1}}").is_err());
    }
}
