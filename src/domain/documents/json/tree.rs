//! A JSON text that can be edited. Only the parts that lead to a change are parsed; everything else stays byte for byte as it
//! was sent.

use std::{collections::HashMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::query::value::Segment;

/// How far beyond the end of a list an element may be written.
const MAX_GAP: usize = 100;

/// A JSON value, parsed as far as needed.
#[derive(Clone, Debug)]
pub(crate) enum Tree {
    /// Not parsed: the text as it was sent.
    Text(String),
    /// The members of an object, in their order.
    Object(Vec<(String, Tree)>),
    /// The elements of a list.
    List(Vec<Tree>),
}

/// The members of an object, in their order. If a name occurs several times, the last value wins.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for Members<'a> {
    fn deserialize<D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        struct MembersVisitor;
        impl<'de> Visitor<'de> for MembersVisitor {
            type Value = Vec<(String, &'de RawValue)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members: Self::Value = Vec::new();
                let mut positions: HashMap<String, usize> = HashMap::new();
                while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
                    match positions.get(&name).and_then(|position| members.get_mut(*position)) {
                        Some(member) => member.1 = value,
                        None => {
                            positions.insert(name.clone(), members.len());
                            members.push((name, value));
                        }
                    }
                }
                Ok(members)
            }
        }
        object.deserialize_map(MembersVisitor).map(Self)
    }
}

/// Why a path cannot be followed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PathError {
    #[error("its path leads through a value that is neither an object nor a list")]
    NotAContainer,
    #[error("its path leads into a list, and {0:?} is not the number of an element")]
    NotAnIndex(String),
    #[error("element {0} is more than {MAX_GAP} elements beyond the end of the list")]
    IndexTooLarge(usize),
    #[error("its path leads through a name that is not UTF-8")]
    InvalidName,
}

impl Tree {
    /// A value that is already known to be valid JSON.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    /// The members of an object. Errors: the text is not an object, or a name in it is not valid UTF-8.
    pub(crate) fn members(text: &str) -> Result<Vec<(String, &str)>, PathError> {
        let Members(members) = serde_json::from_str(text).map_err(|_| PathError::InvalidName)?;
        Ok(members.into_iter().map(|(name, value)| (name, value.get())).collect())
    }

    /// Parses the outermost level of an object or a list.
    fn expand(&mut self) -> Result<(), PathError> {
        let Self::Text(text) = self else { return Ok(()) };
        let expanded = match text.trim_start().as_bytes().first() {
            Some(b'{') => {
                let members = Self::members(text)?;
                Self::Object(members.into_iter().map(|(name, value)| (name, Self::text(value))).collect())
            }
            Some(b'[') => {
                let elements: Vec<&RawValue> = serde_json::from_str(text).map_err(|_| PathError::InvalidName)?;
                Self::List(elements.into_iter().map(|element| Self::text(element.get())).collect())
            }
            _ => return Ok(()),
        };
        *self = expanded;
        Ok(())
    }

    /// The value under a path; `None` if it is missing.
    pub(crate) fn get_mut(&mut self, path: &[Segment]) -> Result<Option<&mut Self>, PathError> {
        self.walk(path, false)
    }

    /// Like [`get_mut`](Self::get_mut), but fails if the path leads through a scalar.
    pub(crate) fn get_mut_strict(&mut self, path: &[Segment]) -> Result<Option<&mut Self>, PathError> {
        self.walk(path, true)
    }

    /// Follows a path. With `strict`, a scalar along it is an error instead of a missing value.
    fn walk(&mut self, path: &[Segment], strict: bool) -> Result<Option<&mut Self>, PathError> {
        let Some((first, rest)) = path.split_first() else { return Ok(Some(self)) };
        self.expand()?;
        let inner = match self {
            Self::Object(members) => members.iter_mut().find(|(name, _)| name == first.name()).map(|(_, value)| value),
            Self::List(elements) => match first.element() {
                Some(position) => elements.get_mut(position),
                None => return Err(PathError::NotAnIndex(first.name().into())),
            },
            Self::Text(_) if strict => return Err(PathError::NotAContainer),
            Self::Text(_) => None,
        };
        inner.map_or(Ok(None), |inner| inner.walk(rest, strict))
    }

    /// The value under a path. If it is missing it is created as null, with the objects that lead to it.
    pub(crate) fn get_or_create(&mut self, path: &[Segment]) -> Result<&mut Self, PathError> {
        let Some((first, rest)) = path.split_first() else { return Ok(self) };
        self.expand()?;
        let placeholder = || Self::text(if rest.is_empty() { "null" } else { "{}" });
        match self {
            Self::Object(members) => {
                let position = match members.iter().position(|(name, _)| name == first.name()) {
                    Some(position) => position,
                    None => {
                        members.push((first.name().into(), placeholder()));
                        members.len() - 1
                    }
                };
                members.get_mut(position).ok_or(PathError::NotAContainer)?.1.get_or_create(rest)
            }
            Self::List(elements) => {
                let position = first.element().ok_or_else(|| PathError::NotAnIndex(first.name().into()))?;
                if position >= elements.len() + MAX_GAP {
                    return Err(PathError::IndexTooLarge(position));
                }
                while elements.len() < position {
                    elements.push(Self::text("null"));
                }
                if elements.len() == position {
                    elements.push(placeholder());
                }
                elements.get_mut(position).ok_or(PathError::NotAContainer)?.get_or_create(rest)
            }
            Self::Text(_) => Err(PathError::NotAContainer),
        }
    }

    /// Like [`get_or_create`](Self::get_or_create), but replaces a null along the path by an object.
    pub(crate) fn get_or_create_through_null(&mut self, path: &[Segment]) -> Result<&mut Self, PathError> {
        for ancestor in (1..path.len()).filter_map(|end| path.get(..end)) {
            if let Some(value) = self.get_mut(ancestor)?
                && value.is_null()
            {
                *value = Self::text("{}");
            }
        }
        self.get_or_create(path)
    }

    fn is_null(&self) -> bool {
        matches!(self, Self::Text(text) if text.trim() == "null")
    }

    /// Removes the value under a path: a member of an object is removed, an element of a list becomes null.
    pub(crate) fn remove(&mut self, path: &[Segment]) -> Result<(), PathError> {
        let Some((last, prefix)) = path.split_last() else { return Ok(()) };
        let Some(parent) = self.get_mut(prefix)? else { return Ok(()) };
        parent.expand()?;
        match parent {
            Self::Object(members) => members.retain(|(name, _)| name != last.name()),
            Self::List(elements) => {
                if let Some(element) = last.element().and_then(|position| elements.get_mut(position)) {
                    *element = Self::text("null");
                }
            }
            Self::Text(_) => {}
        }
        Ok(())
    }

    /// The elements of a list; `None` if the value is not a list.
    pub(crate) fn list_mut(&mut self) -> Result<Option<&mut Vec<Self>>, PathError> {
        self.expand()?;
        Ok(match self {
            Self::List(elements) => Some(elements),
            _ => None,
        })
    }

    /// The JSON text.
    pub(crate) fn to_text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    fn write(&self, into: &mut String) {
        match self {
            Self::Text(text) => into.push_str(text),
            Self::Object(members) => {
                into.push('{');
                for (position, (name, value)) in members.iter().enumerate() {
                    if position > 0 {
                        into.push(',');
                    }
                    write_name(name, into);
                    value.write(into);
                }
                into.push('}');
            }
            Self::List(elements) => {
                into.push('[');
                for (position, element) in elements.iter().enumerate() {
                    if position > 0 {
                        into.push(',');
                    }
                    element.write(into);
                }
                into.push(']');
            }
        }
    }
}

/// Writes the name of a member, and the colon after it.
pub(crate) fn write_name(name: &str, into: &mut String) {
    write_string(name, into);
    into.push(':');
}

/// Writes a text as a JSON string.
pub(crate) fn write_string(text: &str, into: &mut String) {
    if text.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
        into.push_str(&serde_json::Value::from(text).to_string());
    } else {
        into.extend(["\"", text, "\""]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::value;

    fn path(text: &str) -> Vec<Segment> {
        value::path(text).unwrap()
    }

    #[test]
    fn unchanged_values_keep_their_original_text() {
        let mut tree = Tree::text(r#"{ "n": 1.0,"a": {"b": [1, {"c":90071992547409931}]},"n2":  1e2 }"#);
        *tree.get_or_create(&path("a.b.1.d")).unwrap() = Tree::text("true");
        *tree.get_or_create(&path("x.y")).unwrap() = Tree::text("\"é\"");
        *tree.get_or_create(&path("a.b.3")).unwrap() = Tree::text("4");
        tree.remove(&path("a.b.0")).unwrap();
        tree.remove(&path("n2")).unwrap();
        tree.remove(&path("nothing.here")).unwrap();
        assert_eq!(
            tree.to_text(),
            r#"{"n":1.0,"a":{"b":[null,{"c":90071992547409931,"d":true},null,4]},"x":{"y":"é"}}"#
        );
    }

    #[test]
    fn an_unreachable_path_is_an_error_and_changes_nothing() {
        let mut tree = Tree::text(r#"{"n":1,"l":[1]}"#);
        assert_eq!(tree.get_or_create(&path("n.x")).err(), Some(PathError::NotAContainer));
        assert_eq!(tree.get_or_create(&path("l.x")).err(), Some(PathError::NotAnIndex("x".into())));
        assert_eq!(tree.get_or_create(&path("l.200")).err(), Some(PathError::IndexTooLarge(200)));
        assert_eq!(tree.to_text(), r#"{"n":1,"l":[1]}"#);
    }
}
