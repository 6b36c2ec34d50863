//! Decides in which direction a change breaks compatibility, and suggests what to do instead.

use meshstore_api::model::registry::{Change, ChangeKind, Compatibility};
use serde_json::Value;

/// The directions of compatibility that a change breaks.
#[derive(Clone, Copy)]
pub(super) struct Breaks {
    backward: bool,
    forward: bool,
}

impl Breaks {
    /// For changes that remove something on which readers rely.
    pub(super) const BOTH: Self = Self { backward: true, forward: true };
    pub(super) const BACKWARD: Self = Self { backward: true, forward: false };
    const FORWARD: Self = Self { backward: false, forward: true };
    pub(super) const NONE: Self = Self { backward: false, forward: false };
}

/// Whether a kind of change breaks backward, and whether it breaks forward.
fn breaks(kind: ChangeKind) -> Breaks {
    use ChangeKind::{
        BecameOptional, BecameRequired, ConstraintLoosened, ConstraintTightened, FieldAdded, FieldRemoved,
        FieldRenamed, SchemaAdded, SchemaRemoved, TypeChanged, TypeWidened, ValuesAdded, ValuesRemoved,
    };
    match kind {
        SchemaAdded | FieldAdded => Breaks::NONE,
        SchemaRemoved | FieldRemoved | FieldRenamed | TypeChanged | TypeWidened | BecameOptional => Breaks::BOTH,
        BecameRequired | ValuesRemoved | ConstraintTightened => Breaks::BACKWARD,
        ValuesAdded | ConstraintLoosened => Breaks::FORWARD,
    }
}

fn hint(kind: ChangeKind) -> &'static str {
    match kind {
        ChangeKind::SchemaRemoved | ChangeKind::FieldRemoved => {
            "deprecate it first, and remove it when nobody reads it"
        }
        ChangeKind::FieldRenamed => "add a field with the new name, and remove the old one later",
        ChangeKind::TypeChanged => "add another field with the new type",
        ChangeKind::FieldAdded | ChangeKind::BecameRequired => "fill it in existing data, or give it a default",
        ChangeKind::ConstraintTightened | ChangeKind::ValuesRemoved => {
            "first correct the data that breaks the new rule"
        }
        ChangeKind::TypeWidened | ChangeKind::BecameOptional | ChangeKind::ConstraintLoosened => {
            "make sure that all consumers can handle the change"
        }
        _ => "",
    }
}

/// The comparison so far.
pub(super) struct Comparison {
    pub(super) compatibility: Compatibility,
    pub(super) found: Vec<Change>,
}

impl Comparison {
    pub(super) fn add(&mut self, kind: ChangeKind, field: &str, from: &Value, to: &Value) {
        self.add_breaking(kind, field, from, to, breaks(kind));
    }

    /// Adds a change that breaks the given directions, overriding the default for its kind.
    pub(super) fn add_breaking(
        &mut self,
        kind: ChangeKind,
        field: &str,
        from: &Value,
        to: &Value,
        Breaks { backward, forward }: Breaks,
    ) {
        let breaking = match self.compatibility {
            Compatibility::Backward => backward,
            Compatibility::Forward => forward,
            Compatibility::Full => backward || forward,
            Compatibility::None => false,
        };
        let hint = if breaking { hint(kind).into() } else { String::new() };
        self.found.push(Change { kind, field: field.into(), from: from.clone(), to: to.clone(), breaking, hint });
    }

    /// Adds a change to a property of a field, which is shown like `orders.total (physicalType)`.
    pub(super) fn add_property(
        &mut self,
        kind: ChangeKind,
        path: &str,
        property: &str,
        from: &Value,
        to: &Value,
        breaks: Breaks,
    ) {
        self.add_breaking(kind, &format!("{path} ({property})"), from, to, breaks);
    }
}
