//! Schemas: the rules that the documents of a collection must meet.
//!
//! A [schema](meshstore_api::model::schema) is stored in its collection's record as it was declared, and applies to all
//! later writes: every document write is guarded by that record.
//!
//! Field rules are compiled to JSON Schemas ([`rules`]), and rules on whole documents to [`checks`]. Unique fields
//! become unique indexes, and foreign keys become references in the core ([`relation`]). The core enforces both when it
//! applies a transaction, so they also hold under concurrent writes.

pub(super) mod cache;
mod checks;
mod contradictions;
pub(super) mod generated;
mod number_rules;
mod relation;
mod rules;

use std::{collections::BTreeMap, sync::Arc};

use meshstore_api::{
    Error, Result,
    model::{
        Key, Reference, ReferenceMode, ScopeId,
        digits::Digits,
        document::IndexSpec,
        file_kind::FileKind,
        json::parsed,
        json_value, keyspace,
        query::SortField,
        schema::{CollectionSchema, FieldRules, FieldType, GeneratedDefault, Level, Misfit, OnDelete, TypedField},
    },
};
use serde_json::Value;

pub(super) use self::relation::{
    DeletionEffects, NulledReferrer, StoredRelation, cascade_set, deletion_effects, direct_referrers,
    referring_collections, relations_scope, update_relation_records,
};
use self::{cache::ParseCache, checks::Check, generated::Stamp, rules::Field};
use super::json::{
    path::{self, Document, Metadata, Path},
    tree::Tree,
};
use crate::{
    check,
    query::{self, value::Segment},
};

/// Largest schema, in bytes of JSON.
pub(super) const MAX_BYTES: usize = 64 << 10;
/// Maximum number of fields, and of checks of whole documents.
const MAX_FIELDS: usize = 256;
/// The prefix of the names of indexes that a schema requires.
const UNIQUE_INDEX_PREFIX: &str = "unique_";

/// A parsed schema.
#[derive(Debug)]
pub(super) struct Schema {
    declared: CollectionSchema,
    /// The JSON as it was declared.
    text: String,
    fields: Vec<Field>,
    checks: Vec<Check>,
    /// The fields that hold datetimes.
    datetimes: Vec<Vec<Segment>>,
    /// The fields that hold dates without a time.
    dates: Vec<Vec<Segment>>,
    typed_fields: Vec<TypedField>,
}

static SCHEMAS: ParseCache<Schema> = ParseCache::new();

/// A reference from a field of a document to another document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) reference: Reference,
    pub(super) field: String,
    /// The collection of the document that it refers to.
    pub(super) collection: String,
}

/// A field that is declared with `references`: a foreign key.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReferenceField<'s> {
    pub(super) name: &'s str,
    /// The collection that it refers to, as the schema names it.
    pub(super) target: &'s str,
    pub(super) on_delete: OnDelete,
}

/// A new document with its schema's defaults filled in.
pub(super) struct DocumentWithDefaults {
    pub(super) text: String,
    /// The value of the primary key; `None` if the schema has none.
    pub(super) id: Option<String>,
}

impl Schema {
    /// Parses a schema. Errors: `InvalidArgument` naming the location.
    pub(super) fn parse(text: &str) -> Result<Arc<Self>> {
        SCHEMAS.get_or_parse(text, Self::read)
    }

    /// Parses a schema; `None` for an empty text. Errors: see [`Schema::parse`].
    pub(super) fn parse_optional(text: &str) -> Result<Option<Arc<Self>>> {
        Some(text).filter(|text| !text.is_empty()).map(Self::parse).transpose()
    }

    /// Parses a schema, bypassing the cache.
    fn read(text: &str) -> Result<Self> {
        check::check_length("schema", text.len(), MAX_BYTES)?;
        let declared: CollectionSchema =
            parsed("schema", text).map_err(|error| FileKind::Schema.refused("schema", text, error))?;
        check::check_count("schema.fields", declared.fields.len(), MAX_FIELDS)?;
        check::check_count("schema.checks", declared.checks.len(), MAX_FIELDS)?;
        for (location, field) in
            [("schema.primaryKey", &declared.primary_key), ("schema.ownerField", &declared.owner_field)]
        {
            if !field.is_empty() && !matches!(path::parse(location, field)?, Path::Member(_) | Path::Builtin(_)) {
                return Err(Error::invalid(location, field, "must be a field"));
            }
        }
        let json_at = |path: &[&str]| {
            let path: Vec<Segment> = path.iter().map(|name| Segment::named((*name).into())).collect();
            query::value::find(text, &path).unwrap_or_default()
        };
        let fields =
            declared.fields.iter().map(|(name, rules)| Field::new(name, rules, json_at(&["fields", name.as_str()])));
        let fields = fields.collect::<Result<_>>()?;
        let checks = declared.checks.iter().enumerate();
        let filter = |position: usize| json_at(&["checks", &position.to_string(), "filter"]);
        let checks =
            checks.map(|(position, declaration)| Check::new(position, declaration, filter(position), &declared.fields));
        let checks = checks.collect::<Result<_>>()?;
        let fields_of_type = |kind: FieldType| {
            let fields = declared.fields.iter().filter(|(_, rules)| rules.kind == kind);
            fields.map(|(name, _)| path::segments("schema.fields", name)).collect::<Result<Vec<_>>>()
        };
        let datetimes = fields_of_type(FieldType::Datetime)?;
        let dates = fields_of_type(FieldType::Date)?;
        let mut typed_fields = Vec::new();
        for kind in [FieldType::Datetime, FieldType::Date, FieldType::Decimal, FieldType::Uuid] {
            for path in fields_of_type(kind)? {
                typed_fields
                    .push(TypedField { path: path.iter().map(|segment| segment.name().into()).collect(), kind });
            }
        }
        Ok(Self { text: text.into(), fields, checks, datetimes, dates, typed_fields, declared })
    }

    /// The fields whose declared types have no JSON equivalent.
    pub(super) fn typed_fields(&self) -> &[TypedField] {
        &self.typed_fields
    }

    /// The JSON that was declared.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Whether two schemas are equal, down to the last digit of their numbers.
    pub(super) fn is_same(one: Option<&Self>, other: Option<&Self>) -> bool {
        let mut digits = Digits::default();
        let mut read =
            |schema: Option<&Self>| schema.map(|schema| digits.read::<CollectionSchema>("schema", &schema.text).ok());
        read(one) == read(other)
    }

    /// The fields that hold [datetimes](super::json::datetime).
    pub(super) fn datetimes(&self) -> &[Vec<Segment>] {
        &self.datetimes
    }

    /// Whether a field holds dates, with a time or without.
    pub(super) fn holds_dates(&self, path: &Path) -> bool {
        path.is_datetime(&self.datetimes) || matches!(path, Path::Member(path) if self.dates.contains(path))
    }

    /// The field that names the owner of a document.
    pub(super) fn owner_field(&self) -> Option<&str> {
        Some(self.declared.owner_field.as_str()).filter(|field| !field.is_empty())
    }

    /// The indexes that it requires: one for each unique field. Documents without the field are not in it.
    pub(super) fn indexes(&self) -> Vec<IndexSpec> {
        let unique = self.declared.fields.iter().filter(|(_, rules)| rules.unique);
        let spec = |(name, rules): (&String, &FieldRules)| IndexSpec {
            name: format!("{UNIQUE_INDEX_PREFIX}{name}"),
            fields: vec![SortField { field: name.clone(), descending: false }],
            unique: true,
            filter: if rules.required {
                String::new()
            } else {
                serde_json::json!({ name: { "$ne": null } }).to_string()
            },
            text: None,
        };
        unique.map(spec).collect()
    }

    /// The fields that refer to documents. Only a strict schema has any.
    pub(super) fn references(&self) -> impl Iterator<Item = ReferenceField<'_>> {
        let strict = self.declared.level == Level::Strict;
        let fields = self.declared.fields.iter().filter(move |(_, rules)| strict && !rules.references.is_empty());
        fields.map(|(name, rules)| ReferenceField {
            name: name.as_str(),
            target: rules.references.as_str(),
            on_delete: rules.on_delete,
        })
    }

    /// Adds the default values to a new document. An explicit null is kept, unless the field is required or is the
    /// primary key. `generated_id` makes random defaults differ between the documents of one request. Errors:
    /// `InvalidArgument` if the primary key has no usable value.
    pub(super) fn apply_defaults(
        &self,
        text: &str,
        stamp: Option<Stamp>,
        generated_id: &str,
    ) -> Result<DocumentWithDefaults> {
        let CollectionSchema { level, primary_key, fields, .. } = &self.declared;
        if *level == Level::Off || (primary_key.is_empty() && fields.values().all(|rules| rules.default.is_none())) {
            return Ok(DocumentWithDefaults { text: text.into(), id: None });
        }
        // Text that cannot be parsed is refused later, when the document is checked.
        let Ok(document) = json_value::read(text) else {
            return Ok(DocumentWithDefaults { text: text.into(), id: None });
        };
        let mut tree = Tree::text(text);
        let mut default_key = None;
        for ((name, rules), field) in fields.iter().zip(&self.fields) {
            let may_be_null = !rules.required && name != primary_key;
            let has_value = rules::find(&document, name).is_some() || may_be_null && rules::is_null(&document, name);
            let Some(default) = rules.default.as_ref().filter(|_| !has_value) else { continue };
            let json = match rules.generated_default() {
                Some(GeneratedDefault::Now) => Stamp::required(stamp)?.now(rules.kind).to_string(),
                Some(GeneratedDefault::Random) => {
                    generated::uuid(&Stamp::required(stamp)?.seed(name), generated_id).to_string()
                }
                None => field.rule_json("default").map_or_else(|| default.to_string(), str::to_owned),
            };
            if name == primary_key {
                default_key = Some(value_of(&json));
            }
            let invalid = |reason| {
                Error::invalid(format!("document.{name}"), "", format!("cannot be set to its default: {reason}"))
            };
            *tree.get_or_create_through_null(&path::segments("schema", name)?).map_err(invalid)? = Tree::text(json);
        }
        let id = match primary_key.as_str() {
            "" => None,
            key => Some(self.id_from_primary_key(rules::find(&document, key).or(default_key.as_ref()))?),
        };
        Ok(DocumentWithDefaults { text: tree.to_text(), id })
    }

    /// The id that a value of the primary key stands for.
    fn id_from_primary_key(&self, value: Option<&Value>) -> Result<String> {
        match value {
            Some(Value::String(id)) if !id.is_empty() => Ok(id.clone()),
            Some(Value::Number(id)) if id.is_u64() || id.is_i64() => Ok(id.to_string()),
            _ => Err(Error::invalid(
                format!("document.{}", self.declared.primary_key),
                "",
                "must be a string or a whole number, because it is the primary key",
            )),
        }
    }

    /// The first rule that a document breaks, if any.
    pub(super) fn first_violation(&self, document: &Document<'_>) -> Option<Misfit> {
        self.validate(document).err()
    }

    /// Checks a document, and returns it as a parsed value. Errors: the rule that it breaks.
    fn validate(&self, document: &Document<'_>) -> Result<Value, Misfit> {
        let violation = |field: &str, rule: String| Err(Misfit { id: document.id.into(), field: field.into(), rule });
        let value = match json_value::read(document.text) {
            Ok(value) => value,
            Err(error) => return violation("", format!("cannot be checked against the schema: {error}")),
        };
        let is_declared = |name: &str| self.declared.fields.keys().any(|field| field.split('.').next() == Some(name));
        if self.declared.closed
            && let Some(other) = value.as_object().and_then(|members| members.keys().find(|name| !is_declared(name)))
        {
            return violation(other, "is not a field of the collection".into());
        }
        // Split the text into its members once, instead of once per field.
        let has_number_rules = self.fields.iter().any(Field::has_number_rules);
        let members = if has_number_rules { Tree::members(document.text).unwrap_or_default() } else { vec![] };
        let members = members.into_iter().collect();
        if let Some((name, rule)) =
            self.fields.iter().find_map(|field| Some((&field.name, field.first_violation(&value, &members)?)))
        {
            return violation(name, rule);
        }
        let document =
            &Document { metadata: Metadata { datetimes: &self.datetimes, ..document.metadata }, ..*document };
        if let Some(check) = self.checks.iter().find(|check| !check.holds(document)) {
            return violation(&check.name, format!("must be true: {}", check.text));
        }
        let key = &self.declared.primary_key;
        if key.is_empty() || self.declared.level == Level::Off {
            return Ok(value);
        }
        match self.id_from_primary_key(rules::find(&value, key)) {
            Ok(id) if id != document.id => violation(key, "is the primary key, which cannot change".into()),
            Err(Error::InvalidArgument { rule, .. }) => violation(key, rule),
            _ => Ok(value),
        }
    }

    /// Checks a document as strictly as the schema's level demands, and returns its references. Errors: the rule that it
    /// breaks.
    pub(super) fn check(
        &self,
        collection: &str,
        relations: &[StoredRelation],
        document: &Document<'_>,
    ) -> Result<Vec<Link>, Misfit> {
        if self.declared.level == Level::Off {
            return Ok(vec![]);
        }
        match self.validate(document) {
            Ok(value) => Ok(self.links(relations, &value)),
            Err(_) if self.declared.level == Level::Warn => {
                tracing::warn!(
                    collection,
                    "a document does not match the schema of its collection; `meshstore broker validate` finds it"
                );
                Ok(vec![])
            }
            Err(violation) => Err(violation),
        }
    }

    /// The references of an existing document.
    pub(super) fn links_of(&self, relations: &[StoredRelation], text: &str) -> Vec<Link> {
        if relations.is_empty() { Vec::new() } else { self.links(relations, &value_of(text)) }
    }

    fn links(&self, relations: &[StoredRelation], document: &Value) -> Vec<Link> {
        let mut found: BTreeMap<Key, (OnDelete, &StoredRelation)> = BTreeMap::new();
        for (relation, ReferenceField { on_delete, .. }) in relations.iter().zip(self.references()) {
            for id in rules::find(document, &relation.field).into_iter().flat_map(ids) {
                let key = ScopeId::new(keyspace::DOCUMENTS, relation.scope).key(id.as_bytes());
                // If several fields refer to the same document, the strictest mode wins.
                let (mode, _) = found.entry(key).or_insert((on_delete, relation));
                *mode = strictest([*mode, on_delete]).unwrap_or(on_delete);
            }
        }
        let link = |(key, (on_delete, relation)): (Key, (OnDelete, &StoredRelation))| {
            let mode = match on_delete {
                OnDelete::Cascade => ReferenceMode::Cascade,
                OnDelete::Restrict | OnDelete::SetNull => ReferenceMode::Restrict,
            };
            let StoredRelation { field, collection, .. } = relation.clone();
            Link { reference: Reference { key, mode }, field, collection }
        };
        found.into_iter().map(link).collect()
    }
}

/// The error for a document that breaks a rule. `migration` is set if the rule belongs to the schema that this
/// migration introduces, and not to the current one.
pub(super) fn violation_error(collection: &str, Misfit { id, field, rule }: Misfit, migration: Option<u64>) -> Error {
    let location = if field.is_empty() { "document".into() } else { format!("document.{field}") };
    let migration_note =
        migration.map(|version| format!(", whose schema migration {version} is changing")).unwrap_or_default();
    Error::invalid(location, "", format!("{rule} (in document {id} of {collection}{migration_note})"))
}

/// A document's references during a migration: the union of those before and after it. Where the two differ, the
/// reference is restricting, so that its target cannot be deleted until the migration has ended.
pub(super) fn merge_links(before: Vec<Link>, after: Vec<Link>) -> Vec<Link> {
    let mut all: BTreeMap<Key, Link> = BTreeMap::new();
    let is_among = |one: &Link, others: &[Link]| others.iter().any(|other| other.reference == one.reference);
    for link in before.iter().filter(|one| is_among(one, &after)) {
        all.insert(link.reference.key.clone(), link.clone());
    }
    for link in before.into_iter().chain(after) {
        let reference = Reference { mode: ReferenceMode::Restrict, ..link.reference.clone() };
        all.entry(reference.key.clone()).or_insert(Link { reference, ..link });
    }
    all.into_values().collect()
}

/// The mode that applies if several fields refer to the same document: restrict wins over cascade, and cascade over set null.
fn strictest(modes: impl IntoIterator<Item = OnDelete>) -> Option<OnDelete> {
    modes.into_iter().min_by_key(|mode| match mode {
        OnDelete::Restrict => 0,
        OnDelete::Cascade => 1,
        OnDelete::SetNull => 2,
    })
}

/// The ids that the value of a field refers to: the value itself, or each element of a list.
fn ids(value: &Value) -> Vec<String> {
    match value {
        Value::String(id) => vec![id.clone()],
        Value::Number(id) => vec![id.to_string()],
        Value::Array(elements) => elements.iter().flat_map(ids).collect(),
        _ => vec![],
    }
}

/// An existing document as a parsed value; null if it cannot be parsed.
pub(super) fn value_of(text: &str) -> Value {
    json_value::read(text).unwrap_or_default()
}

/// The ids that a field of a document refers to.
pub(super) fn referenced_ids(document: &Value, field: &str) -> Vec<String> {
    rules::find(document, field).map(ids).unwrap_or_default()
}

/// Whether a field refers to a list of documents.
pub(super) fn is_list(document: &Value, field: &str) -> bool {
    rules::find(document, field).is_some_and(Value::is_array)
}
