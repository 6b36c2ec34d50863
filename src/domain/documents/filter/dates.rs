//! Checks the bounds with which a filter compares date fields. A string like `31.12.2023` is not a valid date, but sorts
//! after all dates as a string. A comparison with it would match unintended documents, and perhaps delete them.

use meshstore_api::{Error, Result};

use super::{
    Matcher,
    condition::{Condition, ElementMatcher, ElementTest},
    operand::Operand,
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
        let mut invalid = None;
        self.root.any_field(&mut |path, conditions| {
            let text = if holds_dates(path) { conditions.iter().find_map(invalid_date_bound) } else { None };
            invalid = text.map(|text| (path.to_string(), text));
            invalid.is_some()
        });
        match invalid {
            Some((field, text)) => {
                let rule = datetime::format_hint(&text).unwrap_or(datetime::EXPECTED_BOUND);
                Err(Error::invalid(format!("filter.{field}"), text, rule))
            }
            None => Ok(()),
        }
    }
}

/// The first string that a condition uses as a range bound and that is not a valid date.
fn invalid_date_bound(condition: &Condition) -> Option<String> {
    match condition {
        Condition::Relates(_, Operand { value: Value::Text(text), .. }) => {
            Some(String::from_utf8_lossy(text).into_owned()).filter(|text| !datetime::is_bound(text))
        }
        Condition::Not(conditions)
        | Condition::All(conditions)
        | Condition::Element(ElementMatcher { kind: ElementTest::Value(conditions), .. }) => {
            conditions.iter().find_map(invalid_date_bound)
        }
        _ => None,
    }
}
