//! Changes of some settings of a group, and the update masks (field masks) that carry them in a request.
//!
//! A client that reads settings and writes all of them back overwrites concurrent changes (a lost update). Instead it
//! sends a change, such as a [`QuotaChange`], which the leader merges into the stored settings under a guard.

use crate::{
    Error, Result,
    model::{
        document::CollectionSettings,
        insight::DocumentRetention,
        mailbox::{MailboxSettings, WhenFull},
        mesh::Retention,
        policy::{Quota, Role, Rule},
        registry::Settings,
    },
};

/// The names of the fields to change, as in the protos. Empty: all fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateMask(pub Vec<String>);

/// Settings whose fields can be changed one by one.
pub trait Maskable: Clone {
    /// The same fields, each of them optional.
    type Change;

    /// The change that sets the fields in the mask to these values. Errors: `InvalidArgument` for an unknown field.
    fn masked(self, mask: &UpdateMask) -> Result<Self::Change>;

    /// The inverse of [`masked`](Self::masked). Errors: `InvalidArgument` if the change sets nothing, since an empty mask
    /// would reset everything.
    fn with_mask(change: Self::Change) -> Result<(Self, UpdateMask)>;

    /// These settings after a change.
    #[must_use]
    fn changed(self, change: Self::Change) -> Self;
}

impl UpdateMask {
    /// Changes all fields.
    pub const ALL: Self = Self(Vec::new());

    /// Merges the settings of a request into the stored ones. Errors: `InvalidArgument` for an unknown field.
    pub fn merge<T: Maskable>(&self, requested: &T, stored: T) -> Result<T> {
        Ok(stored.changed(requested.clone().masked(self)?))
    }

    /// The mask of the fields that are paired with `true`. Errors: `InvalidArgument` if there is none.
    fn of(fields: &[(&str, bool)]) -> Result<Self> {
        let names: Vec<String> = fields.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (*name).into()).collect();
        if names.is_empty() {
            return Err(Error::invalid("change", "", "must set at least one field"));
        }
        Ok(Self(names))
    }

    fn check(&self, fields: &[&str]) -> Result<()> {
        match self.0.iter().find(|name| !fields.contains(&name.as_str())) {
            Some(unknown) => {
                Err(Error::invalid("update_mask", unknown, format!("must be one of {}", fields.join(", "))))
            }
            None => Ok(()),
        }
    }

    fn includes(&self, field: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|name| name == field)
    }
}

/// Defines the change of each group of settings. A name in parentheses is the field that says whose settings they are.
macro_rules! changes {
    ($($change:ident of $settings:ident $(($key:ident))? { $($field:ident: $type:ty),* $(,)? })*) => {$(
        #[doc = concat!("A change of [`", stringify!($settings), "`]. Fields that are `None` stay as they are.")]
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $change {
            $(
                #[doc = concat!("See [`", stringify!($settings), "::", stringify!($key), "`].")]
                pub $key: String,
            )?
            $(
                #[doc = concat!("The new [`", stringify!($settings), "::", stringify!($field), "`].")]
                pub $field: Option<$type>,
            )*
        }

        /// Sets every field.
        impl From<$settings> for $change {
            fn from(settings: $settings) -> Self {
                Self { $($key: settings.$key,)? $($field: Some(settings.$field)),* }
            }
        }

        impl Maskable for $settings {
            type Change = $change;

            fn masked(self, mask: &UpdateMask) -> Result<$change> {
                mask.check(&[$(stringify!($field)),*])?;
                Ok($change { $($key: self.$key,)? $($field: mask.includes(stringify!($field)).then_some(self.$field)),* })
            }

            fn with_mask(change: $change) -> Result<(Self, UpdateMask)> {
                let mask = UpdateMask::of(&[$((stringify!($field), change.$field.is_some())),*])?;
                Ok((Self::default().changed(change), mask))
            }

            fn changed(mut self, change: $change) -> Self {
                $(self.$key = change.$key;)?
                $(if let Some(value) = change.$field {
                    self.$field = value;
                })*
                self
            }
        }
    )*};
}

changes! {
    CollectionSettingsChange of CollectionSettings { ttl_ms: u64, max_documents: u64, max_bytes: u64 }
    DocumentRetentionChange of DocumentRetention { after_ms: u64, field: String, archive: bool }
    MailboxSettingsChange of MailboxSettings {
        max_messages: Option<u64>,
        when_full: WhenFull,
        max_age_ms: Option<u64>,
        max_deliveries: Option<u32>,
        claim_ms: Option<u64>,
        dedup_window_ms: Option<u64>,
    }
    QuotaChange of Quota (of) { calls_per_second: u32, max_documents: u64, max_bytes: u64 }
    RetentionChange of Retention { max_age_ms: Option<u64>, max_count: Option<u64> }
    RoleChange of Role (name) { description: String, rules: Vec<Rule> }
    SettingsChange of Settings { unique_names: bool, refuse_findings: bool }
}

impl MailboxSettingsChange {
    /// The change that has the effect of this one and then a later one.
    #[must_use]
    pub fn followed_by(self, later: Self) -> Self {
        Self {
            max_messages: later.max_messages.or(self.max_messages),
            when_full: later.when_full.or(self.when_full),
            max_age_ms: later.max_age_ms.or(self.max_age_ms),
            max_deliveries: later.max_deliveries.or(self.max_deliveries),
            claim_ms: later.claim_ms.or(self.claim_ms),
            dedup_window_ms: later.dedup_window_ms.or(self.dedup_window_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_the_fields_that_it_does_not_set() {
        let stored = Quota { of: "*".into(), calls_per_second: 1, max_documents: 2, max_bytes: 3 };
        let change = QuotaChange { of: "*".into(), max_documents: Some(0), ..QuotaChange::default() };
        let (requested, mask) = Quota::with_mask(change).unwrap();
        assert_eq!(mask.0, ["max_documents"]);
        assert_eq!(mask.merge(&requested, stored.clone()), Ok(Quota { max_documents: 0, ..stored }));
    }

    #[test]
    fn an_empty_change_is_refused_instead_of_resetting_everything() {
        let refused = Retention::with_mask(RetentionChange::default());
        assert!(matches!(refused, Err(Error::InvalidArgument { field, .. }) if field == "change"));
    }
}
