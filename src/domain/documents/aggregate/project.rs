//! `$project`: includes and computes fields, or excludes fields.

use std::borrow::Cow;

use meshstore_api::{Error, Result};

use super::{
    budget::Budget,
    expression::Expression,
    pipeline::members,
    row::{Json, Row, Writer, find_member},
    stage::{Flow, Next, Stage},
    types::{Input, Types},
};
use crate::{
    documents::json::{
        extended,
        path::{self, ID},
    },
    query::{
        json_scanner::JsonScanner,
        value::{Segment, Value},
    },
};

/// Max segments in the path of a field, counted across all enclosing objects.
const MAX_DEPTH: usize = 32;

pub(super) struct Project {
    fields: Fields,
    /// Whether this is an exclusion projection, which keeps the fields that it does not name.
    is_exclusion: bool,
}

/// The rules for an object's members, in the order in which the projection names them.
#[derive(Default)]
struct Fields(Vec<(String, Rule)>);

enum Rule {
    Keep,
    Drop,
    Compute(Expression),
    Nested(Fields),
}

impl Project {
    /// Also returns the types of its results. Errors: `InvalidArgument` naming `location`.
    pub(super) fn parse(location: &str, text: &str, input: &Input) -> Result<(Self, Types)> {
        let mut fields = Fields::default();
        fields.parse(location, text, &[], input)?;
        // The id may be kept or left out in either kind of projection.
        let deciding = || fields.0.iter().filter(|(name, rule)| name != ID || !matches!(rule, Rule::Keep | Rule::Drop));
        let drops = deciding().any(|(_, rule)| rule.any(|rule| matches!(rule, Rule::Drop)));
        let is_inclusion = deciding().any(|(_, rule)| rule.any(|rule| !matches!(rule, Rule::Drop)));
        if drops && is_inclusion {
            let rule =
                "must either leave fields out, or keep and compute fields; only _id can be left out in both cases";
            return Err(Error::invalid(location, "", rule));
        }
        let is_exclusion = drops || !is_inclusion && matches!(fields.get(ID), Some(Rule::Drop));
        if fields.get(ID).is_none() {
            fields.0.push((ID.into(), Rule::Keep));
        }
        let types = if is_exclusion { input.types.clone() } else { fields.types(&input.types)? };
        Ok((Self { fields, is_exclusion }, types))
    }

    /// Projects an object. Included members keep their order, and computed members follow them.
    fn object(&self, fields: &Fields, text: &str, row: &Row<'_>, budget: &Budget<'_>) -> Result<String> {
        let members = JsonScanner(text).members();
        budget.work(text.len() + members.len() * fields.0.len())?;
        let mut object = Writer::default();
        for member in &members {
            let value = match fields.get(&member.name) {
                None if self.is_exclusion => Some(member.value.into()),
                Some(Rule::Keep) => Some(member.value.into()),
                Some(Rule::Nested(inner)) => {
                    budget.holding(object.capacity(), || self.nested(inner, member.value, row, budget))?
                }
                None | Some(Rule::Drop | Rule::Compute(_)) => None,
            };
            object.member(&member.name, value.as_deref())?;
        }
        for (name, rule) in &fields.0 {
            let value = budget.holding(object.capacity(), || match rule {
                Rule::Compute(expression) => expression.evaluate(row, budget),
                Rule::Nested(inner) if inner.computes() && find_member(&members, name).is_none() => {
                    self.nested(inner, "{}", row, budget)
                }
                _ => Ok(None),
            })?;
            object.member(name, value.as_deref())?;
        }
        Ok(object.into_object())
    }

    /// Applies nested rules to a value, or to each of its elements if it is a list.
    fn nested<'t>(&self, fields: &Fields, text: &'t str, row: &Row<'_>, budget: &Budget<'_>) -> Result<Json<'t>> {
        if text.starts_with('[') {
            let mut list = Writer::default();
            for element in JsonScanner(text).elements() {
                if let Some(element) = budget.holding(list.capacity(), || self.nested(fields, element, row, budget))? {
                    list.element(&element)?;
                }
            }
            return Ok(Some(list.into_list().into()));
        }
        // Computed fields turn any other value into an object.
        if text.starts_with('{') || fields.computes() {
            return self.object(fields, text, row, budget).map(|object| Some(Cow::Owned(object)));
        }
        Ok(self.is_exclusion.then_some(text.into()))
    }
}

impl Stage for Project {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow> {
        let result = self.object(&self.fields, &row.to_json(), row, next.budget)?;
        next.push_computed(&result)
    }

    fn finish(&mut self, _: &mut Next<'_>) -> Result<()> {
        self.fields.finish()
    }
}

impl Fields {
    /// Adds the rules of an object, which is at `prefix`. `{"a": {"b": 1}}` is the same as `{"a.b": 1}`.
    fn parse(&mut self, location: &str, text: &str, prefix: &[Segment], input: &Input) -> Result<()> {
        let entries = members(location, text)?;
        if entries.is_empty() {
            return Err(Error::invalid(location, "", "must name at least one field"));
        }
        for (name, text) in entries {
            let location = format!("{location}.{name}");
            let path = [prefix, &path::segments(&location, &name)?].concat();
            path::check_dots(&location, &path)?;
            if path.len() > MAX_DEPTH {
                return Err(Error::invalid(location, "", format!("must be at most {MAX_DEPTH} levels deep")));
            }
            let is_operator = JsonScanner(text).members().iter().any(|member| member.name.starts_with('$'));
            if text.starts_with('{') && !is_operator {
                self.parse(&location, text, &path, input)?;
                continue;
            }
            let is_builtin = input.is_stored && prefix.is_empty() && path::is_builtin(&name);
            let rule = match flag(&location, text)? {
                Some(true) if is_builtin => Rule::Compute(Expression::field(&location, &name, input)?),
                Some(true) => Rule::Keep,
                Some(false) => Rule::Drop,
                None => Rule::Compute(Expression::parse(&location, text, input)?),
            };
            let overlap = || Error::invalid(&location, "", "must not be named twice, nor together with a part of it");
            self.insert(&path, rule).ok_or_else(overlap)?;
        }
        Ok(())
    }

    /// Adds a rule at `path`. Returns `None` if the path overlaps that of another rule.
    fn insert(&mut self, path: &[Segment], rule: Rule) -> Option<()> {
        let (first, rest) = path.split_first()?;
        match self.0.iter_mut().find(|(name, _)| name == first.name()) {
            Some((_, Rule::Nested(inner))) => inner.insert(rest, rule),
            Some(_) => None,
            None => {
                let nest = |rule, segment: &Segment| Rule::Nested(Self(vec![(segment.name().into(), rule)]));
                self.0.push((first.name().into(), rest.iter().rfold(rule, nest)));
                Some(())
            }
        }
    }

    fn get(&self, name: &str) -> Option<&Rule> {
        self.0.iter().find(|(field_name, _)| field_name == name).map(|(_, rule)| rule)
    }

    fn finish(&self) -> Result<()> {
        self.0.iter().try_for_each(|(_, rule)| match rule {
            Rule::Compute(expression) => expression.finish(),
            Rule::Nested(inner) => inner.finish(),
            Rule::Keep | Rule::Drop => Ok(()),
        })
    }

    fn computes(&self) -> bool {
        self.0.iter().any(|(_, rule)| rule.any(|rule| matches!(rule, Rule::Compute(_))))
    }

    /// The types of the projection's result, given the types `before` of its input.
    fn types(&self, before: &Types) -> Result<Types> {
        let mut types = Types::default();
        for (name, rule) in &self.0 {
            let member = match rule {
                Rule::Keep => before.member(name),
                Rule::Drop => continue,
                Rule::Compute(expression) => expression.types.clone(),
                Rule::Nested(inner) => inner.types(&before.member(name))?,
            };
            types.add_member(name, member)?;
        }
        Ok(types)
    }
}

impl Rule {
    /// Whether any leaf rule meets a condition.
    fn any(&self, condition: fn(&Self) -> bool) -> bool {
        match self {
            Self::Nested(fields) => fields.0.iter().any(|(_, rule)| rule.any(condition)),
            rule => condition(rule),
        }
    }
}

/// Reads a number or a boolean as an include (true) or exclude (false) flag; `None` for other values.
fn flag(location: &str, text: &str) -> Result<Option<bool>> {
    Ok(match Value::read(extended::convert_value(location, text)?.as_deref().unwrap_or(text)) {
        Some(Value::Bool(keeps)) => Some(keeps),
        Some(Value::Number(number)) => Some(number.digits() > 0),
        _ => None,
    })
}
