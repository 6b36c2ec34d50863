//! Projections: which fields of a document are included in a response.

use std::borrow::Cow;

use meshstore_api::{Error, Result, limits};

use crate::{
    check,
    documents::json::{
        path::{self, ID, Path},
        tree::{Tree, write_name, write_string},
    },
    query::value::Segment,
};

/// Maximum number of fields of a projection.
const MAX_FIELDS: usize = 256;

/// A parsed projection. Without fields, the whole document is included.
#[derive(Clone, Debug, Default)]
pub(in crate::documents) struct Projection {
    /// Whether `paths` lists the fields to include (true) or to exclude (false).
    include: bool,
    paths: Vec<Vec<Segment>>,
    without_id: bool,
}

impl Projection {
    /// Parses a projection. With `include`, only those fields and the id are returned; with `exclude`, those fields are
    /// left out. The two can be combined only to exclude `_id`. Errors: `InvalidArgument`.
    pub(in crate::documents) fn parse(include: &[String], exclude: &[String]) -> Result<Self> {
        let mut projection = Self { include: !include.is_empty(), ..Self::default() };
        for (location, names) in [("projection.include", include), ("projection.exclude", exclude)] {
            check::check_count(location, names.len(), MAX_FIELDS)?;
            for name in names {
                if name.as_str() == ID {
                    projection.without_id = location == "projection.exclude";
                    continue;
                }
                match path::parse_requested(location, name)? {
                    Path::Member(path) if projection.include && location == "projection.exclude" => {
                        let rule = "cannot be excluded together with included fields; only _id can";
                        return Err(Error::invalid(location, path::to_dotted(&path), rule));
                    }
                    Path::Member(path) => projection.paths.push(path),
                    Path::Id | Path::Builtin(_) => {
                        return Err(Error::invalid(location, name, "is always returned, next to the document"));
                    }
                }
            }
        }
        Ok(projection)
    }

    /// The included part of a document: a JSON object that begins with its id.
    pub(in crate::documents) fn apply(&self, id: &str, text: &str) -> String {
        let mut output = String::with_capacity(text.len().min(limits::VALUE_BYTES) + id.len() + 16);
        output.push('{');
        if !self.without_id {
            write_name(ID, &mut output);
            write_string(id, &mut output);
        }
        let inner = if self.paths.is_empty() && !self.include {
            Cow::Borrowed(text)
        } else {
            let paths: Vec<&[Segment]> = self.paths.iter().map(Vec::as_slice).collect();
            Cow::Owned(self.project_object(text, &paths))
        };
        let inner = inner.trim().strip_prefix('{').and_then(|inner| inner.strip_suffix('}')).unwrap_or_default();
        if !inner.trim().is_empty() {
            if !self.without_id {
                output.push(',');
            }
            output.push_str(inner);
        }
        output.push('}');
        output
    }

    fn project_object(&self, text: &str, paths: &[&[Segment]]) -> String {
        let Ok(members) = Tree::members(text) else { return "{}".into() };
        let mut output = String::from("{");
        for (name, value) in members {
            let subpaths = paths.iter().filter(|path| path.first().is_some_and(|first| first.name() == name));
            let subpaths: Vec<&[Segment]> = subpaths.filter_map(|path| path.get(1..)).collect();
            let Some(value) = self.project_value(value, &subpaths) else { continue };
            if output.len() > 1 {
                output.push(',');
            }
            write_name(&name, &mut output);
            output.push_str(&value);
        }
        output.push('}');
        output
    }

    /// The included part of a value. `subpaths` are the remainders of the paths that lead into it.
    fn project_value(&self, text: &str, subpaths: &[&[Segment]]) -> Option<String> {
        if subpaths.iter().any(|path| path.is_empty()) || subpaths.is_empty() {
            // The value itself is named, or neither it nor anything in it is.
            return (subpaths.is_empty() != self.include).then(|| text.to_owned());
        }
        match text.trim_start().as_bytes().first() {
            Some(b'{') => Some(self.project_object(text, subpaths)),
            Some(b'[') => {
                let elements: Vec<&serde_json::value::RawValue> = serde_json::from_str(text).unwrap_or_default();
                let elements = elements.into_iter().filter_map(|element| match element.get().as_bytes().first() {
                    Some(b'{' | b'[') => self.project_value(element.get(), subpaths),
                    _ => (!self.include).then(|| element.get().to_owned()),
                });
                Some(format!("[{}]", elements.collect::<Vec<_>>().join(",")))
            }
            _ => (!self.include).then(|| text.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(include: &[&str], exclude: &[&str]) -> String {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let text = r#" {"a":1.0, "b":{"c":[{"d":1,"e":2},3,{"e":4}],"f":5} } "#;
        Projection::parse(&names(include), &names(exclude)).unwrap().apply("x\"y", text)
    }

    #[test]
    fn fields_are_included_or_excluded() {
        assert_eq!(project(&[], &[]), r#"{"_id":"x\"y","a":1.0, "b":{"c":[{"d":1,"e":2},3,{"e":4}],"f":5} }"#);
        assert_eq!(project(&["a"], &[]), r#"{"_id":"x\"y","a":1.0}"#);
        assert_eq!(project(&["a", "nothing"], &["_id"]), r#"{"a":1.0}"#);
        assert_eq!(project(&["b.c.e"], &[]), r#"{"_id":"x\"y","b":{"c":[{"e":2},{"e":4}]}}"#);
        assert_eq!(project(&["_id"], &[]), r#"{"_id":"x\"y"}"#);
        assert_eq!(project(&[], &["b"]), r#"{"_id":"x\"y","a":1.0}"#);
        assert_eq!(project(&[], &["b.c.e", "a"]), r#"{"_id":"x\"y","b":{"c":[{"d":1},3,{}],"f":5}}"#);
        assert_eq!(project(&[], &["_id", "b"]), r#"{"a":1.0}"#);
    }

    #[test]
    fn an_invalid_projection_is_refused() {
        let refused = |include: &[&str], exclude: &[&str]| {
            let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
            Projection::parse(&names(include), &names(exclude)).is_err()
        };
        assert!(refused(&["a"], &["b"]) && refused(&["$a"], &[]) && refused(&["_owner"], &[]) && refused(&[""], &[]));
    }
}
