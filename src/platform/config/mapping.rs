//! The rules that map external names (SPIFFE IDs and token claims) to principals.
//!
//! Anyone who can create a service account controls the value of a placeholder. So the kind of a principal is always
//! literal text, a placeholder never yields an administrator, and the values of a principal's placeholders must be
//! unambiguously separated.

use std::{collections::BTreeMap, fmt};

use meshstore_api::model::Principal;

/// The principals that a rule must name in full: our administrator, etcd's root, and the owner of the registry.
const ADMINISTRATORS: [&str; 3] = ["person/admin", "service/root", "service/registry"];

/// Maps the names that match a pattern to principals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapping {
    name: Pattern,
    principal: Pattern,
}

impl Mapping {
    /// Errors: what is wrong with one of the patterns.
    pub(super) fn new(name: &str, principal: &str) -> Result<Self, String> {
        let mapping = Self { name: Pattern::parse(name)?, principal: Pattern::parse(principal)? };
        if !["service/", "person/", "node/"].iter().any(|kind| principal.starts_with(kind)) {
            return Err(format!("the principal {principal:?} must begin with service/, person/ or node/"));
        }
        let example: Values<'_> = mapping.name.names().map(|name| (name, "1")).collect();
        if let Some(unknown) = mapping.principal.names().find(|name| !example.contains_key(name)) {
            return Err(format!("the principal has the placeholder {{{unknown}}}, but {name:?} does not"));
        }
        mapping.principal.fill(&example).parse::<Principal>().map_err(|rule| format!("in {principal:?}, {rule}"))?;
        Ok(mapping)
    }

    /// The principal for a name; `None` if the name does not match. Errors: the name matches, but its principal is
    /// reserved, ambiguous or invalid.
    pub(crate) fn apply(&self, name: &str) -> Result<Option<Principal>, String> {
        let Some(values) = self.name.capture(name) else { return Ok(None) };
        let principal = self.principal.fill(&values);
        if self.is_reserved(&principal) {
            return Err(format!("it would be {principal}, which only a rule that names it in full can yield"));
        }
        let is_same = |parsed: Values<'_>| parsed.iter().all(|(name, value)| values.get(name) == Some(value));
        if !self.principal.capture(&principal).is_some_and(is_same) {
            return Err(format!(
                "it would be {principal}, which is another's: in {}, use a separator that the names do not contain",
                self.principal
            ));
        }
        principal.parse().map(Some)
    }

    /// If only unsupported characters keep a name from matching, returns the first of them, such as the `+` or `'` of
    /// an email address.
    pub(crate) fn unmatched_character(&self, name: &str) -> Option<char> {
        let is_unusual = |character: char| !is_name_character(character) && !"/:".contains(character);
        let unusual = name.chars().find(|character| is_unusual(*character))?;
        self.name.capture(&name.replace(is_unusual, "x")).map(|_| unusual)
    }

    /// Whether some name could yield this principal.
    pub(crate) fn can_yield(&self, principal: &str) -> bool {
        self.principal.capture(principal).is_some() && !self.is_reserved(principal)
    }

    /// Whether both mappings could yield the same principal.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let left = &self.principal;
        let right = &other.principal;
        match (left.placeholders.last(), right.placeholders.last()) {
            (None, _) => other.can_yield(&left.prefix),
            (Some(_), None) => other.overlaps(self),
            (Some(left_last), Some(right_last)) => {
                (left.prefix.starts_with(&right.prefix) || right.prefix.starts_with(&left.prefix))
                    && (left_last.suffix.ends_with(&right_last.suffix)
                        || right_last.suffix.ends_with(&left_last.suffix))
            }
        }
    }

    fn is_reserved(&self, principal: &str) -> bool {
        !self.principal.placeholders.is_empty() && ADMINISTRATORS.contains(&principal)
    }
}

impl fmt::Display for Mapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {}", self.name, self.principal)
    }
}

/// The value of each placeholder, by name.
type Values<'a> = BTreeMap<&'a str, &'a str>;

/// Text with placeholders like `{name}`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    prefix: String,
    placeholders: Vec<Placeholder>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Placeholder {
    name: String,
    /// The text up to the next placeholder.
    suffix: String,
}

impl Pattern {
    fn parse(text: &str) -> Result<Self, String> {
        let malformed = || format!("{text:?} must be text with placeholders like {{name}}, and without *");
        if text.is_empty() || text.contains('*') || text.matches('{').count() != text.matches('}').count() {
            return Err(malformed());
        }
        if text.contains("}{") {
            return Err(format!("{text:?} needs a separator between its placeholders"));
        }
        let mut parts = text.split('{');
        let mut pattern = Self { prefix: parts.next().unwrap_or_default().into(), placeholders: Vec::new() };
        for part in parts {
            let (name, suffix) = part.split_once('}').filter(|(name, _)| is_name(name)).ok_or_else(malformed)?;
            if pattern.names().any(|earlier| earlier == name) {
                return Err(format!("{text:?} has the placeholder {{{name}}} twice"));
            }
            pattern.placeholders.push(Placeholder { name: name.into(), suffix: suffix.into() });
        }
        Ok(pattern)
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.placeholders.iter().map(|placeholder| placeholder.name.as_str())
    }

    /// Matches the whole text. Each placeholder but the last ends where its suffix first occurs.
    fn capture<'a>(&'a self, text: &'a str) -> Option<Values<'a>> {
        let mut rest = text.strip_prefix(&self.prefix)?;
        let mut values = Values::new();
        let Some((last, others)) = self.placeholders.split_last() else { return rest.is_empty().then_some(values) };
        for Placeholder { name, suffix } in others {
            let (value, after) = rest.split_once(suffix)?;
            values.insert(name, value);
            rest = after;
        }
        values.insert(&last.name, rest.strip_suffix(&last.suffix)?);
        values.values().all(|value| is_name(value)).then_some(values)
    }

    fn fill(&self, values: &Values<'_>) -> String {
        let mut text = self.prefix.clone();
        for Placeholder { name, suffix } in &self.placeholders {
            text.extend(values.get(name.as_str()).copied());
            text += suffix;
        }
        text
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.prefix)?;
        self.placeholders.iter().try_for_each(|Placeholder { name, suffix }| write!(f, "{{{name}}}{suffix}"))
    }
}

/// Whether a text has only characters of a principal's name, and so neither `/` nor `:`.
fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(is_name_character)
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-@".contains(character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_maps_only_to_the_principal_of_its_rule() {
        for (pattern, principal, name, expected) in [
            ("sa:{name}", "service/{name}", "sa:cart", "service/cart"),
            ("sa:{name}", "service/{name}", "sa:shop:cart", "no match"),
            ("sa/{any}/{name}", "service/{name}", "sa/a/b/cart", "no match"),
            ("sa:{name}", "service/{name}", "sa:", "no match"),
            ("{name}@a.example", "person/{name}", "ada@a.example.org", "no match"),
            ("{name}@a.example", "person/{name}", "admin@a.example", "it would be person/admin, which only"),
            ("{name}", "person/ad{name}", "min", "it would be person/admin, which only"),
            ("{name}", "service/{name}", "root", "it would be service/root, which only"),
            ("ada", "person/admin", "ada", "person/admin"),
            ("ada", "person/admin", "adam", "no match"),
            ("{ns}:{name}", "service/{ns}-{name}", "a:b-c", "service/a-b-c"),
            ("{ns}:{name}", "service/{ns}-{name}", "a-b:c", "it would be service/a-b-c, which is another's"),
            ("n/{id}", "node/{id}", "n/01", "\"01\" is not a node id"),
        ] {
            let found = match Mapping::new(pattern, principal).unwrap().apply(name) {
                Ok(principal) => principal.map_or("no match".into(), |principal| principal.to_string()),
                Err(reason) => reason,
            };
            assert!(found.starts_with(expected), "{name}: {found}");
        }
    }

    #[test]
    fn rules_overlap_if_they_can_yield_the_same_principal() {
        for (one, other, expected) in [
            ("service/{n}", "service/eu-{n}", true),
            ("service/{n}-eu", "service/us-{n}", true),
            ("service/{n}", "service/cart", true),
            ("person/admin", "person/admin", true),
            ("person/admin", "person/{n}", false),
            ("service/{n}", "person/{n}", false),
            ("service/us-{n}", "service/eu-{n}", false),
            ("person/{n}@a", "person/{n}@b", false),
        ] {
            let [one, other] = [one, other].map(|principal| Mapping::new("{n}", principal).unwrap());
            assert_eq!([one.overlaps(&other), other.overlaps(&one)], [expected; 2], "{one}, {other}");
        }
    }
}
