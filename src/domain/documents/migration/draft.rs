//! A collection to which a migration makes changes, before anything is written.

use meshstore_api::{
    Error, Result,
    model::{
        digits::Digits,
        document::{CollectionSettings, Declaration, IndexSpec, TextIndex},
        json::parsed,
        migration::{NewCollection, Planned, Using, WrittenIndex},
        query::SortField,
        schema::{CollectionSchema, FieldRules, FieldType, Rule},
    },
};
use serde_json::{Number, Value};

use super::datetimes::dated;
use crate::{
    documents::{
        collection::{Collection, migrating::Wanted},
        filter::Matcher,
        index::{auto_name, check_all},
        json::extended::EXACT,
        shape::{Rules, Step},
    },
    query::decimal::Decimal,
};

/// What all changes of a migration have in common.
#[derive(Default)]
pub(in crate::documents) struct Basis {
    /// The exact digits of the numbers in the changes, and in the schemas that they change.
    pub(super) digits: Digits,
    /// The rules for updates.
    pub(super) rules: Rules,
    /// Whether the changes undo a migration. That must be possible whatever has happened to the documents since.
    pub(super) is_undone: bool,
}

impl Basis {
    /// The JSON text of a filter.
    fn filter(&self, filter: Option<&Value>) -> Result<String> {
        filter.map_or_else(|| Ok(String::new()), |filter| self.digits.written(filter))
    }

    /// A step in its stored form, in which numbers keep all of their digits. Errors: `Refused` if some member of the cluster
    /// cannot read that form yet.
    fn exact(&self, step: &Step) -> Result<Step> {
        let form = if matches!(step, Step::Update { .. }) { "$numberDecimal" } else { EXACT };
        if self.rules == Rules::MongoDb {
            let text = self.digits.written_as(step, |number| format!(r#"{{"{form}":"{number}"}}"#))?;
            return parsed("step", &text);
        }
        let mut lost = None;
        let rounded = self.digits.written_as(step, |number| {
            let value = number.parse::<Number>().map_or_else(|_| number.to_owned(), |value| value.to_string());
            if Decimal::parse(number) != Decimal::parse(&value) {
                lost.get_or_insert_with(|| number.to_owned());
            }
            value
        })?;
        match lost {
            Some(number) => Err(Error::Refused(format!(
                "{number} has more digits than older versions can store: wait until every node runs this version of meshstore"
            ))),
            None => parsed("step", &rounded),
        }
    }
}

/// See the module's text.
pub(super) struct Draft {
    /// `service.collection`.
    pub(super) name: String,
    /// The existing collection; `None` if it is created.
    pub(super) there: Option<Collection>,
    description: String,
    settings: Option<CollectionSettings>,
    pub(super) schema: Option<CollectionSchema>,
    /// The schema of the existing collection.
    before: Option<CollectionSchema>,
    /// The indexes, without those that the schema requires.
    pub(super) indexes: Vec<IndexSpec>,
    pub(super) steps: Vec<Step>,
}

/// The spec of an index as a migration writes it.
pub(super) fn specified(index: &WrittenIndex, basis: &Basis) -> Result<IndexSpec> {
    let field = |name: &String| match name.strip_prefix('-') {
        Some(name) => SortField { field: name.into(), descending: true },
        None => SortField { field: name.clone(), descending: false },
    };
    Ok(IndexSpec {
        name: index.name.clone(),
        fields: index.fields.iter().map(field).collect(),
        unique: index.unique,
        filter: basis.filter(index.filter.as_ref())?,
        text: index.text.clone().map(|language| TextIndex { language, ..TextIndex::default() }),
    })
}

/// Whether a field is the same as another, or a part of it.
pub(super) fn is_within(name: &str, field: &str) -> bool {
    name == field || name.strip_prefix(field).is_some_and(|rest| rest.starts_with('.'))
}

/// The indexes of a collection, without those that its schema requires.
fn own_indexes(there: &Collection) -> Vec<IndexSpec> {
    let made = there.schema().map(|schema| schema.indexes()).unwrap_or_default();
    let specs = there.indexes.iter().map(|index| index.spec());
    specs.filter(|spec| !made.iter().any(|one| one.name == spec.name)).collect()
}

impl Draft {
    pub(super) fn of(there: Collection, basis: &mut Basis) -> Result<Self> {
        let schema = there.schema().map(|schema| basis.digits.read("schema", schema.text())).transpose()?;
        Ok(Self {
            name: there.name().into(),
            description: String::new(),
            settings: None,
            before: schema.clone(),
            schema,
            indexes: own_indexes(&there),
            steps: vec![],
            there: Some(there),
        })
    }

    /// The draft of a new collection.
    pub(super) fn created(name: String, new: &NewCollection, basis: &Basis) -> Result<Self> {
        Ok(Self {
            name,
            there: None,
            description: new.description.clone(),
            settings: (new.ttl_seconds > 0).then(|| CollectionSettings {
                ttl_ms: new.ttl_seconds.saturating_mul(1_000),
                ..CollectionSettings::default()
            }),
            schema: new.schema.clone(),
            before: None,
            indexes: new.indexes.iter().map(|index| specified(index, basis)).collect::<Result<_>>()?,
            steps: vec![],
        })
    }

    fn schema_text(&self, basis: &Basis) -> Result<String> {
        self.schema.as_ref().map_or_else(|| Ok(String::new()), |schema| basis.digits.written(schema))
    }

    /// The declaration of the collection, if no documents are affected.
    pub(super) fn declaration(&self, basis: &Basis) -> Result<Declaration> {
        Ok(Declaration {
            description: self.description.clone(),
            schema_hint: String::new(),
            schema: Some(self.schema_text(basis)?),
            settings: self.settings,
            indexes: Some(self.indexes.clone()),
        })
    }

    /// What the collection will become once all of its documents have been checked.
    pub(super) fn wanted(&self, basis: &Basis) -> Result<Wanted> {
        let steps = self.steps.iter().map(|step| basis.exact(step)).collect::<Result<_>>()?;
        Ok(Wanted { schema: self.schema_text(basis)?, indexes: self.indexes.clone(), steps })
    }

    /// Whether existing documents have to be gone through.
    pub(super) fn concerns_documents(&self) -> Result<bool> {
        let Some(there) = &self.there else { return Ok(false) };
        let before = own_indexes(there);
        let fresh = check_all(&self.indexes)?.into_iter().any(|spec| !before.contains(&spec));
        Ok(fresh || !self.steps.is_empty() || self.schema != self.before)
    }

    pub(super) fn set_schema(&mut self, schema: &CollectionSchema) {
        self.schema = Some(schema.clone());
    }

    /// Adds an update of documents. Errors: `InvalidArgument` for an invalid filter, or one that compares a date with
    /// something else.
    pub(super) fn update(&mut self, filter: &Value, update: &Value, basis: &Basis) -> Result<()> {
        let fields = self.schema.iter().flat_map(|schema| &schema.fields);
        let of = |kinds: &[FieldType]| -> Vec<&String> {
            fields.clone().filter(|(_, rules)| kinds.contains(&rules.kind)).map(|(name, _)| name).collect()
        };
        let dates = of(&[FieldType::Date, FieldType::Datetime]);
        let moments = of(&[FieldType::Datetime]);
        let mut filter = filter.clone();
        if basis.rules == Rules::MongoDb {
            let matcher = Matcher::parse(&basis.digits.written(&filter)?)?;
            matcher.check_dates(|path| dates.contains(&&path.to_string()))?;
            filter = dated(&filter, &|name| moments.iter().any(|moment| *moment == name));
        }
        self.steps.push(Step::Update { filter, update: update.clone(), rules: basis.rules });
        Ok(())
    }

    fn unknown(&self, what: &str, name: &str) -> Error {
        Error::Refused(format!("{} has no {what} {name}", self.name))
    }

    /// Checks that no check and no partial index names a field that is removed or renamed. Errors: `Refused`.
    fn check_unnamed(&self, field: &str) -> Result<()> {
        let speaks = |text: &str| {
            text.split(|one: char| !(one.is_alphanumeric() || matches!(one, '_' | '-' | '.')))
                .any(|name| is_within(name, field))
        };
        let checks = self.schema.iter().flat_map(|schema| &schema.checks);
        let mut checks = checks.filter(|check| {
            speaks(&check.that) || check.filter.as_ref().is_some_and(|filter| speaks(&filter.to_string()))
        });
        if let Some(check) = checks.next() {
            let name = &self.name;
            let check = &check.name;
            return Err(Error::Refused(format!(
                "the check {check:?} of {name} uses {field}: drop the check before this change, and add it again afterwards"
            )));
        }
        match self.indexes.iter().find(|index| speaks(&index.filter)) {
            Some(index) => Err(Error::Refused(format!(
                "the index {} of {} has a filter on {field}: drop the index before this change, and add it again afterwards",
                index.name, self.name
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> Result<()> {
        self.check_unnamed(from)?;
        let renamed =
            |name: &str| is_within(name, from).then(|| format!("{to}{}", name.get(from.len()..).unwrap_or_default()));
        if let Some(schema) = &mut self.schema {
            if schema.fields.keys().any(|name| is_within(name, to)) {
                return Err(Error::Refused(format!("{} already has a field {to}", self.name)));
            }
            let fields = std::mem::take(&mut schema.fields);
            schema.fields = fields.into_iter().map(|(name, rules)| (renamed(&name).unwrap_or(name), rules)).collect();
            for field in [&mut schema.primary_key, &mut schema.owner_field] {
                if let Some(new) = renamed(field) {
                    *field = new;
                }
            }
        }
        for index in &mut self.indexes {
            let own = index.name == auto_name(index);
            let mut hit = false;
            for by in &mut index.fields {
                if let Some(new) = renamed(&by.field) {
                    by.field = new;
                    hit = true;
                }
            }
            if own && hit {
                index.name = auto_name(index);
            }
        }
        self.steps.push(Step::Rename { from: from.into(), to: to.into() });
        Ok(())
    }

    pub(super) fn drop_field(&mut self, field: &str) -> Result<()> {
        self.check_unnamed(field)?;
        if let Some(schema) = &mut self.schema {
            for (name, what) in [(&schema.primary_key, "primary key"), (&schema.owner_field, "owner field")] {
                if !name.is_empty() && is_within(name, field) {
                    let rule = format!("{field} is the {what} of {}: set a schema without it first", self.name);
                    return Err(Error::Refused(rule));
                }
            }
            schema.fields.retain(|name, _| !is_within(name, field));
        }
        self.indexes.retain(|index| !index.fields.iter().any(|by| is_within(&by.field, field)));
        self.steps.push(Step::Drop { field: field.into() });
        Ok(())
    }

    pub(super) fn add_field(&mut self, field: &str, rules: &FieldRules, using: Option<&Using>) -> Result<bool> {
        let schema = self.schema.get_or_insert_default();
        if schema.fields.insert(field.into(), rules.clone()).is_some() {
            return Err(Error::Refused(format!("{} already has a field {field}", self.name)));
        }
        let using = using.cloned().or_else(|| rules.default.clone().map(Using::Value));
        let breaking = rules.required && using.is_none();
        self.steps.extend(using.map(|using| Step::Fill { field: field.into(), using }));
        Ok(breaking)
    }

    pub(super) fn add_index(&mut self, collection: &str, spec: IndexSpec) -> Result<String> {
        let name = if spec.name.is_empty() { auto_name(&spec) } else { spec.name.clone() };
        if self.indexes.iter().any(|one| one.name == name) {
            return Err(Error::Refused(format!("{} already has an index {name}", self.name)));
        }
        let said = format!("{collection}: gets the index {name}");
        self.indexes.push(IndexSpec { name, ..spec });
        Ok(said)
    }

    pub(super) fn drop_index(&mut self, collection: &str, name: &str) -> Result<Planned> {
        let at = self.indexes.iter().position(|index| index.name == name).ok_or_else(|| self.unknown("index", name))?;
        let dropped = self.indexes.remove(at);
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
            return Err(self.unknown("check", name));
        }
        self.schema.iter_mut().for_each(|schema| schema.checks.retain(|check| check.name != name));
        Ok(())
    }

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
            let another = before.is_none_or(|before| before.kind != rules.kind);
            kind = Some(rules.kind).filter(|kind| another && *kind != FieldType::Any);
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
