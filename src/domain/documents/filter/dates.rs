//! Checks what dates are compared with. A text like `31.12.2023` is no date here, but sorts behind all of them as a text. So
//! a comparison with it would find documents that nobody meant, and perhaps delete them.

use meshstore_api::{Error, Result};

use super::{
    Matcher,
    condition::{Element, Operand, Test, What},
};
use crate::{
    documents::json::{datetime, path::Path},
    query::value::Value,
};

impl Matcher {
    /// Checks that fields that hold dates are only compared (`$lt` and the like) with dates.
    ///
    /// Errors: `InvalidArgument` naming the field.
    pub(in crate::documents) fn check_dates(&self, holds_dates: impl Fn(&Path) -> bool) -> Result<()> {
        let mut wrong = None;
        self.root.any_field(&mut |path, tests| {
            let text = if holds_dates(path) { tests.iter().find_map(misread) } else { None };
            wrong = text.map(|text| (path.to_string(), text));
            wrong.is_some()
        });
        match wrong {
            Some((field, text)) => {
                let rule = datetime::lacking(&text).unwrap_or(datetime::BOUND);
                Err(Error::invalid(format!("filter.{field}"), text, rule))
            }
            None => Ok(()),
        }
    }
}

/// The text that a condition compares with dates although it is none, if there is one.
fn misread(test: &Test) -> Option<String> {
    match test {
        Test::Relates(_, Operand { value: Value::Text(text), .. }) => {
            Some(String::from_utf8_lossy(text).into_owned()).filter(|text| !datetime::is_bound(text))
        }
        Test::Not(tests) | Test::All(tests) | Test::Element(Element { what: What::Value(tests), .. }) => {
            tests.iter().find_map(misread)
        }
        _ => None,
    }
}
