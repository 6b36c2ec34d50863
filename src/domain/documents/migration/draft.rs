//! A draft of a collection: a working copy to which a migration's changes are applied before anything is written.

use meshstore_api::{
    Error, Result,
    model::{
        digits::Digits,
        document::{CollectionSettings, Declaration, IndexSpec, TextIndex},
        json::parsed,
        migration::{NewCollection, Planned, Using, WrittenIndex},
        query::SortField,
        schema::{CollectionSchema, FieldRules, FieldType, GeneratedDefault, Rule},
    },
};
use serde_json::Value;

use super::datetimes::mark_datetimes;
use crate::documents::{
    collection::{Collection, migrating::MigrationTarget},
    filter::Matcher,
    index::{auto_name, check_all},
    json::extended::EXACT_NUMBER,
    schema::generated::Stamp,
    shape::{Rules, Step},
};

/// State that is shared by all changes of a migration.
#[derive(Default)]
pub(in crate::documents) struct Context {
    /// The exact digits of the numbers in the changes, and in the schemas that they change.
    pub(super) digits: Digits,
    /// Whether the changes undo a migration. That must be possible whatever has happened to the documents since.
    pub(super) is_undo: bool,
}

impl Context {
    /// The JSON text of a filter.
    fn filter(&self, filter: Option<&Value>) -> Result<String> {
        filter.map_or_else(|| Ok(String::new()), |filter| self.digits.written(filter))
    }

    /// A step in its stored form, in which numbers keep all of their digits.
    fn stored_step(&self, step: &Step) -> Result<Step> {
        let form = if matches!(step, Step::Update { .. }) { "$numberDecimal" } else { EXACT_NUMBER };
        let text = self.digits.written_as(step, |number| format!(r#"{{"{form}":"{number}"}}"#))?;
        parsed("step", &text)
    }
}

/// A working copy of a collection's schema and indexes, and the document steps collected so far.
pub(super) struct Draft {
    /// `service.collection`.
    pub(super) name: String,
    /// The existing collection; `None` if it is created.
    pub(super) existing: Option<Collection>,
    description: String,
    settings: Option<CollectionSettings>,
    pub(super) schema: Option<CollectionSchema>,
    /// The schema of the existing collection.
    pub(super) before: Option<CollectionSchema>,
    /// The indexes, without those that the schema requires.
    pub(super) indexes: Vec<IndexSpec>,
    pub(super) steps: Vec<Step>,
}

/// Converts an index of a migration file to a spec.
pub(super) fn index_spec(index: &WrittenIndex, context: &Context) -> Result<IndexSpec> {
    let field = |name: &String| match name.strip_prefix('-') {
        Some(name) => SortField { field: name.into(), descending: true },
        None => SortField { field: name.clone(), descending: false },
    };
    Ok(IndexSpec {
        name: index.name.clone(),
        fields: index.fields.iter().map(field).collect(),
        unique: index.unique,
        filter: context.filter(index.filter.as_ref())?,
        text: index.text.clone().map(|language| TextIndex { language, ..TextIndex::default() }),
    })
}

/// Whether `name` is `field` or is nested within it.
pub fn is_within(name: &str, field: &str) -> bool {
    name == field || name.strip_prefix(field).is_some_and(|rest| rest.starts_with('.'))
}

/// The indexes of a collection, without those that its schema requires.
fn explicit_indexes(existing: &Collection) -> Vec<IndexSpec> {
    let required = existing.schema().map(|schema| schema.indexes()).unwrap_or_default();
    let specs = existing.indexes.iter().map(|index| index.spec());
    specs.filter(|spec| !required.iter().any(|required_spec| required_spec.name == spec.name)).collect()
}

impl Draft {
    pub(super) fn for_existing(existing: Collection, context: &mut Context) -> Result<Self> {
        let schema = existing.schema().map(|schema| context.digits.read("schema", schema.text())).transpose()?;
        Ok(Self {
            name: existing.name().into(),
            description: String::new(),
            settings: None,
            before: schema.clone(),
            schema,
            indexes: explicit_indexes(&existing),
            steps: vec![],
            existing: Some(existing),
        })
    }

    /// The draft of a new collection.
    pub(super) fn for_new_collection(name: String, new: &NewCollection, context: &Context) -> Result<Self> {
        Ok(Self {
            name,
            existing: None,
            description: new.description.clone(),
            settings: (new.ttl_seconds > 0).then(|| CollectionSettings {
                ttl_ms: new.ttl_seconds.saturating_mul(1_000),
                ..CollectionSettings::default()
            }),
            schema: new.schema.clone(),
            before: None,
            indexes: new.indexes.iter().map(|index| index_spec(index, context)).collect::<Result<_>>()?,
            steps: vec![],
        })
    }

    fn schema_text(&self, context: &Context) -> Result<String> {
        self.schema.as_ref().map_or_else(|| Ok(String::new()), |schema| context.digits.written(schema))
    }

    /// The collection's declaration, which is used if the migration affects no documents.
    pub(super) fn declaration(&self, context: &Context) -> Result<Declaration> {
        Ok(Declaration {
            description: self.description.clone(),
            schema_hint: String::new(),
            schema: Some(self.schema_text(context)?),
            settings: self.settings.map(Into::into).unwrap_or_default(),
            indexes: Some(self.indexes.clone()),
            allow_removal: true,
        })
    }

    /// What the collection will become once all of its documents have been checked.
    pub(super) fn target(&self, context: &Context) -> Result<MigrationTarget> {
        let steps = self.steps.iter().map(|step| context.stored_step(step)).collect::<Result<_>>()?;
        Ok(MigrationTarget { schema: self.schema_text(context)?, indexes: self.indexes.clone(), steps })
    }

    /// Whether the migration job has to scan the existing documents.
    pub(super) fn affects_documents(&self) -> Result<bool> {
        let Some(existing) = &self.existing else { return Ok(false) };
        let before = explicit_indexes(existing);
        let adds_index = check_all(&self.indexes)?.into_iter().any(|spec| !before.contains(&spec));
        Ok(adds_index || !self.steps.is_empty() || self.schema != self.before)
    }

    pub(super) fn set_schema(&mut self, schema: &CollectionSchema) {
        self.schema = Some(schema.clone());
    }

    /// Adds an update of documents. Errors: `InvalidArgument` for an invalid filter, or one that compares a date with
    /// something else.
    pub(super) fn update(&mut self, filter: &Value, update: &Value, context: &Context) -> Result<()> {
        let fields = self.schema.iter().flat_map(|schema| &schema.fields);
        let fields_of_type = |kinds: &[FieldType]| -> Vec<&String> {
            fields.clone().filter(|(_, rules)| kinds.contains(&rules.kind)).map(|(name, _)| name).collect()
        };
        let dates = fields_of_type(&[FieldType::Date, FieldType::Datetime]);
        let datetimes = fields_of_type(&[FieldType::Datetime]);
        let mut filter = filter.clone();
        let matcher = Matcher::parse_stored(&context.digits.written(&filter)?)?;
        matcher.check_dates(|path| dates.contains(&&path.to_string()))?;
        filter = mark_datetimes(&filter, &|name| datetimes.iter().any(|datetime| *datetime == name));
        self.steps.push(Step::Update { filter, update: update.clone(), rules: Rules::MongoDb });
        Ok(())
    }

    fn not_found(&self, kind: &str, name: &str) -> Error {
        Error::Refused(format!("{} has no {kind} {name}", self.name))
    }

    /// Checks that no check and no partial index names a field that is removed or renamed. Errors: `Refused`.
    fn check_unused(&self, field: &str) -> Result<()> {
        let mentions = |text: &str| {
            text.split(|character: char| !(character.is_alphanumeric() || matches!(character, '_' | '-' | '.')))
                .any(|name| is_within(name, field))
        };
        let checks = self.schema.iter().flat_map(|schema| &schema.checks);
        let mut checks = checks.filter(|check| {
            mentions(&check.that) || check.filter.as_ref().is_some_and(|filter| mentions(&filter.to_string()))
        });
        if let Some(check) = checks.next() {
            let name = &self.name;
            let check = &check.name;
            return Err(Error::Refused(format!(
                "the check {check:?} of {name} uses {field}: drop the check before this change, and add it again afterwards"
            )));
        }
        match self.indexes.iter().find(|index| mentions(&index.filter)) {
            Some(index) => Err(Error::Refused(format!(
                "the index {} of {} has a filter on {field}: drop the index before this change, and add it again afterwards",
                index.name, self.name
            ))),
            None => Ok(()),
        }
    }

    /// Renames a field in the schema, the indexes and the documents.
    pub(super) fn rename(&mut self, from: &str, to: &str) -> Result<()> {
        self.check_unused(from)?;
        let new_name =
            |name: &str| is_within(name, from).then(|| format!("{to}{}", name.get(from.len()..).unwrap_or_default()));
        if let Some(schema) = &mut self.schema {
            if schema.fields.keys().any(|name| is_within(name, to)) {
                return Err(Error::Refused(format!("{} already has a field {to}", self.name)));
            }
            let fields = std::mem::take(&mut schema.fields);
            schema.fields = fields.into_iter().map(|(name, rules)| (new_name(&name).unwrap_or(name), rules)).collect();
            for field in [&mut schema.primary_key, &mut schema.owner_field] {
                if let Some(new) = new_name(field) {
                    *field = new;
                }
            }
        }
        for index in &mut self.indexes {
            let has_auto_name = index.name == auto_name(index);
            let mut is_affected = false;
            for by in &mut index.fields {
                if let Some(new) = new_name(&by.field) {
                    by.field = new;
                    is_affected = true;
                }
            }
            if has_auto_name && is_affected {
                index.name = auto_name(index);
            }
        }
        self.steps.push(Step::Rename { from: from.into(), to: to.into(), keeps_null: true });
        Ok(())
    }

    pub(super) fn drop_field(&mut self, field: &str) -> Result<()> {
        self.check_unused(field)?;
        if let Some(schema) = &mut self.schema {
            for (name, kind) in [(&schema.primary_key, "primary key"), (&schema.owner_field, "owner field")] {
                if !name.is_empty() && is_within(name, field) {
                    let rule = format!("{field} is the {kind} of {}: set a schema without it first", self.name);
                    return Err(Error::Refused(rule));
                }
            }
            schema.fields.retain(|name, _| !is_within(name, field));
        }
        self.indexes.retain(|index| !index.fields.iter().any(|by| is_within(&by.field, field)));
        self.steps.push(Step::Drop { field: field.into() });
        Ok(())
    }

    /// Adds a field. Returns whether that is a breaking change: the field is required, and gets no value.
    pub(super) fn add_field(
        &mut self,
        field: &str,
        rules: &FieldRules,
        using: Option<&Using>,
        stamp: Option<Stamp>,
    ) -> Result<bool> {
        let schema = self.schema.get_or_insert_default();
        if schema.fields.insert(field.into(), rules.clone()).is_some() {
            return Err(Error::Refused(format!("{} already has a field {field}", self.name)));
        }
        let fill = |using| Step::Fill { field: field.into(), using };
        let step = match (using, rules.generated_default()) {
            (Some(using), _) => Some(fill(using.clone())),
            (None, Some(GeneratedDefault::Now)) => Some(fill(Using::Value(Stamp::required(stamp)?.now(rules.kind)))),
            (None, Some(GeneratedDefault::Random)) => {
                Some(Step::FillUuid { field: field.into(), seed: Stamp::required(stamp)?.seed(field) })
            }
            (None, None) => rules.default.clone().map(Using::Value).map(fill),
        };
        let breaking = rules.required && step.is_none();
        self.steps.extend(step);
        Ok(breaking)
    }

    /// Adds an index, and returns a description of the change.
    pub(super) fn add_index(&mut self, collection: &str, spec: IndexSpec) -> Result<String> {
        let name = if spec.name.is_empty() { auto_name(&spec) } else { spec.name.clone() };
        if self.indexes.iter().any(|index| index.name == name) {
            return Err(Error::Refused(format!("{} already has an index {name}", self.name)));
        }
        let description = format!("{collection}: gets the index {name}");
        self.indexes.push(IndexSpec { name, ..spec });
        Ok(description)
    }

    pub(super) fn drop_index(&mut self, collection: &str, name: &str) -> Result<Planned> {
        let position =
            self.indexes.iter().position(|index| index.name == name).ok_or_else(|| self.not_found("index", name))?;
        let dropped = self.indexes.remove(position);
        Ok(Planned { change: format!("{collection}: loses the index {name}"), breaking: dropped.unique })
    }

    pub(super) fn add_check(&mut self, rule: Rule) -> Result<()> {
        let schema = self.schema.get_or_insert_default();
        if rule.name.is_empty() || schema.checks.iter().any(|check| check.name == rule.name) {
            return Err(Error::invalid("addCheck.name", rule.name, "must differ from the names of the other checks"));
        }
        schema.checks.push(rule);
        Ok(())
    }

    pub(super) fn drop_check(&mut self, name: &str) -> Result<()> {
        let checks = self.schema.as_ref().map_or(&[][..], |schema| &schema.checks);
        if !checks.iter().any(|check| check.name == name) {
            return Err(self.not_found("check", name));
        }
        self.schema.iter_mut().for_each(|schema| schema.checks.retain(|check| check.name != name));
        Ok(())
    }

    /// Changes the rules or values of a field. A new type without `using` converts the existing values.
    pub(super) fn change_field(
        &mut self,
        field: &str,
        rules: Option<&FieldRules>,
        using: Option<&Using>,
    ) -> Result<()> {
        let mut kind = None;
        if let Some(rules) = rules {
            let schema = self.schema.get_or_insert_default();
            let before = schema.fields.insert(field.into(), rules.clone());
            let type_changes = before.is_none_or(|before| before.kind != rules.kind);
            kind = Some(rules.kind).filter(|kind| type_changes && *kind != FieldType::Any);
        }
        match using.cloned().or_else(|| kind.map(Using::Type)) {
            Some(using) => self.steps.push(Step::Change { field: field.into(), using }),
            None if rules.is_none() => {
                let rule = "must have `rules`, `using`, or both";
                return Err(Error::invalid("migration.changeField", field, rule));
            }
            None => {}
        }
        Ok(())
    }
}
