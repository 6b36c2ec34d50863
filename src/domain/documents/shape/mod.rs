//! Lazy migration (schema on read): brings a document that was written before a migration to the current shape of its
//! collection.
//!
//! A migration rewrites no document. It stores its changes in the record of the collection, as *steps*. Each document records
//! the *shape* in which it was written, and whenever it is read it goes through the steps since then. What is written after
//! the migration has the new shape.
//!
//! *Why documents are not rewritten*: a million of them do not fit in one transaction, and with several transactions some
//! readers would see them half migrated. A migrated copy would lose the references to the originals. With steps, a migration of
//! any size takes effect at one revision, and one that fails has changed nothing.
//!
//! *Why steps are a few fixed kinds, and not a language*: they are stored until every document has been rewritten, and
//! must mean the same in every later version. So a step is a pure function of the document, and an update step names
//! the [`Rules`] by which it is interpreted.
//!
//! A migration tries its steps on every document before it takes effect, so they cannot fail on a later read.

mod convert;
mod legacy;

use std::sync::Arc;

use meshstore_api::{
    Error, Result, limits,
    model::{
        json::{parsed, written},
        migration::Using,
        schema::Misfit,
    },
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::convert::ValueSource;
use super::{
    DecodedDocument,
    filter::Matcher,
    json::{
        path::{self, Document, Path},
        tree::{PathError, Tree},
    },
    schema::cache::ParseCache,
    update::Update,
};

/// Maximum bytes of steps that a collection keeps, as JSON.
const MAX_BYTES: usize = limits::VALUE_BYTES / 4;

/// A change to each document. It is stored in the records of collections, as JSON: names and meaning must never change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) enum Step {
    /// Renames a field.
    Rename {
        from: String,
        to: String,
        /// Whether a null moves to the new name; otherwise it is removed.
        #[serde(rename = "keepsNull", default, skip_serializing_if = "std::ops::Not::not")]
        keeps_null: bool,
    },
    /// Removes a field.
    Drop { field: String },
    /// Sets a field that is missing or null.
    Fill { field: String, using: Using },
    /// Sets a field that is missing or null to a random UUID.
    FillUuid { field: String, seed: String },
    /// Replaces the value of a field that has one.
    Change { field: String, using: Using },
    /// Updates the documents that match a filter.
    Update {
        filter: Value,
        update: Value,
        #[serde(default, skip_serializing_if = "Rules::is_legacy")]
        rules: Rules,
    },
}

/// The rules by which the filter and the update of a step are interpreted. A step keeps its rules for as long as it is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Rules {
    /// The rules of [`legacy`]. They apply to stored steps that name none; no new step gets them.
    #[default]
    #[serde(rename = "early")]
    Early,
    /// The same rules as for filters and updates in requests.
    #[serde(rename = "mongodb")]
    MongoDb,
}

impl Rules {
    fn is_legacy(&self) -> bool {
        *self == Self::Early
    }
}

/// A parsed list of steps.
#[derive(Debug)]
pub(super) struct Steps {
    /// The steps as JSON.
    text: String,
    actions: Vec<Action>,
}

type FieldPath = Vec<crate::query::value::Segment>;

#[derive(Debug)]
enum Action {
    Rename { from: FieldPath, to: FieldPath, keeps_null: bool },
    Drop(FieldPath),
    Fill(FieldPath, ValueSource),
    Change(FieldPath, ValueSource),
    Update(Box<Matcher>, Update),
    LegacyUpdate(Box<legacy::Change>),
}

/// Why a step cannot be applied to a document: the field, and what is wrong with it.
type StepError = (String, String);

static STEPS: ParseCache<Steps> = ParseCache::new();

fn parse_field(name: &str) -> Result<FieldPath> {
    match path::parse("field", name)? {
        Path::Member(segments) => Ok(segments),
        Path::Id | Path::Builtin(_) => Err(Error::invalid("field", name, "must be a field of the document itself")),
    }
}

impl Action {
    fn new(step: &Step) -> Result<Self> {
        Ok(match step {
            Step::Rename { from, to, keeps_null } => {
                Self::Rename { from: parse_field(from)?, to: parse_field(to)?, keeps_null: *keeps_null }
            }
            Step::Drop { field: name } => Self::Drop(parse_field(name)?),
            Step::Fill { field: name, using } => Self::Fill(parse_field(name)?, ValueSource::new(using)?),
            Step::FillUuid { field: name, seed } => Self::Fill(parse_field(name)?, ValueSource::Uuid(seed.clone())),
            Step::Change { field: name, using } => Self::Change(parse_field(name)?, ValueSource::new(using)?),
            Step::Update { filter, update, rules: Rules::Early } => {
                Self::LegacyUpdate(Box::new(legacy::Change::parse(filter, update)?))
            }
            Step::Update { filter, update, rules: Rules::MongoDb } => Self::update(filter, update)?,
        })
    }

    fn update(filter: &Value, update: &Value) -> Result<Self> {
        let matcher = Matcher::parse_stored(&filter.to_string())?;
        if !matcher.suits_partial_index() {
            let rule = "must test only the content of the documents, without $regex and $text";
            return Err(Error::invalid("filter", "", rule));
        }
        let update = Update::parse(&update.to_string())?.into_step();
        if !update.is_deterministic() {
            let rule = "must have the same result at any time, so $currentDate is not allowed";
            return Err(Error::invalid("update", "", rule));
        }
        Ok(Self::Update(Box::new(matcher), update))
    }

    /// The fields that it may change.
    fn changed_fields(&self) -> Vec<&FieldPath> {
        match self {
            Self::Rename { from, to, .. } => vec![from, to],
            Self::Drop(field) | Self::Fill(field, _) | Self::Change(field, _) => vec![field],
            Self::Update(_, update) => update.fields().collect(),
            Self::LegacyUpdate(change) => change.fields().collect(),
        }
    }

    /// Whether it may change the values under a path.
    fn touches(&self, segments: &FieldPath) -> bool {
        // List indexes are ignored: a path without them leads to all elements.
        let without_positions = |segments: &'_ FieldPath| {
            segments.iter().filter(|name| name.element().is_none()).cloned().collect::<FieldPath>()
        };
        let segments = without_positions(segments);
        self.changed_fields()
            .into_iter()
            .map(without_positions)
            .any(|changed| changed.starts_with(&segments) || segments.starts_with(&changed))
    }

    fn apply(&self, tree: &mut Tree, document: &Document<'_>) -> Result<(), StepError> {
        let unreachable_at = |segments: &FieldPath| {
            let name = path::to_dotted(segments);
            move |error: PathError| (name, format!("cannot be reached: {error}"))
        };
        match self {
            Self::Rename { from, to, keeps_null } => {
                let exists = tree.get_mut(from).map_err(unreachable_at(from))?.is_some();
                let value = non_null_value(tree, from).map_err(unreachable_at(from))?;
                tree.remove(from).map_err(unreachable_at(from))?;
                let Some(value) = value else {
                    if exists && *keeps_null {
                        // A missing field is created as null, and an existing one stays.
                        tree.get_or_create_through_null(to).map_err(unreachable_at(to))?;
                    }
                    return Ok(());
                };
                if non_null_value(tree, to).map_err(unreachable_at(to))?.is_some() {
                    let rule = format!("exists already, so {} cannot be renamed to it", path::to_dotted(from));
                    return Err((path::to_dotted(to), rule));
                }
                *tree.get_or_create_through_null(to).map_err(unreachable_at(to))? = Tree::text(value);
            }
            Self::Drop(field) => tree.remove(field).map_err(unreachable_at(field))?,
            Self::Fill(field, source) => {
                if non_null_value(tree, field).map_err(unreachable_at(field))?.is_none()
                    && let Some(value) =
                        source.new_value(tree, document.id, None).map_err(|rule| (path::to_dotted(field), rule))?
                {
                    *tree.get_or_create_through_null(field).map_err(unreachable_at(field))? = Tree::text(value);
                }
            }
            Self::Change(field, source) => {
                if let Some(old) = non_null_value(tree, field).map_err(unreachable_at(field))?
                    && let Some(value) = source
                        .new_value(tree, document.id, Some(&old))
                        .map_err(|rule| (path::to_dotted(field), rule))?
                {
                    *tree.get_or_create(field).map_err(unreachable_at(field))? = Tree::text(value);
                }
            }
            Self::Update(matcher, update) => {
                let text = tree.to_text();
                let latest = Document { text: &text, ..*document };
                if matcher.matches(&latest) {
                    let updated = update.apply(&latest, matcher).map_err(|error| (String::new(), error.to_string()))?;
                    *tree = Tree::text(updated);
                }
            }
            Self::LegacyUpdate(change) => change.apply(tree, document)?,
        }
        Ok(())
    }
}

/// The value of a field; `None` if it is missing or null.
fn non_null_value(tree: &mut Tree, segments: &FieldPath) -> Result<Option<String>, PathError> {
    let value = tree.get_mut(segments)?.map(|value| value.to_text());
    Ok(value.filter(|text| text.trim() != "null"))
}

impl Steps {
    /// Checks and encodes the steps of a new migration. Errors: `InvalidArgument`.
    pub(super) fn new(steps: &[Step]) -> Result<Arc<Self>> {
        // Validate by the current rules first, even for a legacy step: their error messages list all supported operators.
        for step in steps {
            if let Step::Update { filter, update, .. } = step {
                Action::update(filter, update)?;
            }
        }
        Self::parse(&written(&steps)?)
    }

    /// Parses steps from JSON. Errors: `InvalidArgument`.
    pub(super) fn parse(text: &str) -> Result<Arc<Self>> {
        STEPS.get_or_parse(text, |text| {
            let steps: Vec<Step> = parsed("steps", text)?;
            Ok(Self { text: text.into(), actions: steps.iter().map(Action::new).collect::<Result<_>>()? })
        })
    }

    /// The steps as JSON.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Whether the steps may change the values under a path.
    pub(super) fn may_change(&self, path: &Path) -> bool {
        let Path::Member(segments) = path else { return false };
        self.actions.iter().any(|action| action.touches(segments))
    }

    /// The name of a field after the steps; `None` if its value may have changed.
    pub(super) fn name_after(&self, name: &str) -> Option<String> {
        let mut segments = parse_field(name).ok()?;
        for action in &self.actions {
            match action {
                Action::Rename { from, to, .. } if segments.starts_with(from) => {
                    let inner = segments.split_off(from.len());
                    segments = to.iter().cloned().chain(inner).collect();
                }
                action if action.touches(&segments) => return None,
                _ => {}
            }
        }
        Some(path::to_dotted(&segments))
    }

    /// A document after the steps. Errors: why one of them cannot be applied.
    pub(super) fn apply(&self, document: &Document<'_>) -> Result<String, Misfit> {
        let mut tree = Tree::text(document.text);
        for action in &self.actions {
            action.apply(&mut tree, document).map_err(|(field, rule)| Misfit {
                id: document.id.into(),
                field,
                rule,
            })?;
        }
        Ok(tree.to_text())
    }
}

/// A migration that took effect. Frozen (in kind `Collection`, version 4).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredShape {
    /// The shape to which its steps lead.
    shape: u32,
    /// The revision at which it took effect; 0 stands for the revision of the record that contains it.
    since: u64,
    /// The steps as JSON.
    steps: String,
}

/// The shapes in which documents of a collection may be stored, and the steps to the newest.
#[derive(Clone, Debug, Default)]
pub(super) struct Shapes {
    /// The newest shape.
    current: u32,
    /// The steps from the oldest stored shape to the newest.
    steps: Vec<(StoredShape, Arc<Steps>)>,
}

impl Shapes {
    /// Parses the shapes of a record that was written at `revision`. Errors: if this release does not know a step.
    pub(super) fn open(current: u32, stored: Vec<StoredShape>, revision: u64) -> Result<Self> {
        let open = |shape: StoredShape| {
            let since = if shape.since == 0 { revision } else { shape.since };
            let steps = Steps::parse(&shape.steps)?;
            Ok((StoredShape { since, ..shape }, steps))
        };
        Ok(Self { current, steps: stored.into_iter().map(open).collect::<Result<_>>()? })
    }

    /// The shape in which documents are written now.
    pub(super) fn current(&self) -> u32 {
        self.current
    }

    /// Whether a step later than this shape may remove or change a value.
    pub(super) fn may_discard_since(&self, shape: u32) -> bool {
        let later = self.steps.iter().filter(|(stored, _)| stored.shape > shape);
        later.flat_map(|(_, steps)| &steps.actions).any(|action| !matches!(action, Action::Fill(..)))
    }

    pub(super) fn stored(&self) -> Vec<StoredShape> {
        self.steps.iter().map(|(shape, _)| shape.clone()).collect()
    }

    /// The shapes after a migration with these steps. No document has a shape older than `oldest`, so the steps up to
    /// it are dropped.
    pub(super) fn after(&self, steps: &Arc<Steps>, oldest: u32) -> Self {
        let mut after = self.clone();
        after.steps.retain(|(shape, _)| shape.shape > oldest);
        if !steps.is_empty() {
            after.current += 1;
            let shape = StoredShape { shape: after.current, since: 0, steps: steps.text.clone() };
            after.steps.push((shape, Arc::clone(steps)));
        }
        after
    }

    /// Checks that there is capacity for more steps. Errors: `Refused`.
    pub(super) fn check_capacity(&self, collection: &str, steps: &Steps) -> Result<()> {
        let stored_bytes: usize = self.steps.iter().map(|(shape, _)| shape.steps.len()).sum();
        if stored_bytes + steps.text.len() <= MAX_BYTES {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "{collection} has documents that were last written too many migrations ago: the changes since \
             would exceed the limit of {} KiB; write each of them once (`meshstore doc update` with a filter and a \
             change), then migrate again",
            MAX_BYTES >> 10
        )))
    }

    /// Brings a document to the newest shape. Errors: why a step cannot be applied; the migration checked each document, so
    /// none should occur.
    pub(super) fn upgrade(&self, decoded: &mut DecodedDocument) -> Result<(), Misfit> {
        if decoded.shape >= self.current {
            return Ok(());
        }
        for (shape, steps) in self.steps.iter().filter(|(shape, _)| shape.shape > decoded.shape) {
            // Steps only depend on the id and the text of a document.
            let text =
                steps.apply(&Document { id: &decoded.id, text: decoded.text(), metadata: Default::default() })?;
            decoded.json = text.into();
            decoded.migrated_revision = decoded.migrated_revision.max(shape.since);
        }
        decoded.shape = self.current;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
