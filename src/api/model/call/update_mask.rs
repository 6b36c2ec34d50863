//! Update masks (field masks): which fields of a group of settings a request changes.
//!
//! A client that reads settings and writes all of them back overwrites concurrent changes (a lost update). With a mask
//! the leader merges the request into the stored settings, under a guard. An older leader ignores the mask, so clients
//! still send the current values in the other fields.

use crate::{
    Error, Result,
    model::{
        document::CollectionSettings,
        insight::DocumentRetention,
        mailbox::MailboxSettings,
        mesh::Retention,
        policy::{Quota, Role},
        registry::Settings,
    },
};

/// The names of the fields to change, as in the protos. Empty: all fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateMask(pub Vec<String>);

/// Settings whose fields can be changed one by one.
pub trait Maskable: Clone {
    /// The fields that a mask may name.
    const FIELDS: &[&str];

    /// Takes the fields that the mask does not name from `stored`.
    fn keep_unmasked(&mut self, stored: Self, mask: &UpdateMask);
}

impl UpdateMask {
    /// Changes all fields.
    pub const ALL: Self = Self(Vec::new());

    /// The mask of the fields that are paired with `true`.
    pub fn of<const N: usize>(fields: [(&str, bool); N]) -> Self {
        Self(fields.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name.into()).collect())
    }

    fn includes(&self, field: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|name| name == field)
    }

    /// Merges the settings of a request into the stored ones. Errors: `InvalidArgument` for an unknown field.
    pub fn merge<T: Maskable>(&self, requested: &T, stored: T) -> Result<T> {
        if let Some(unknown) = self.0.iter().find(|name| !T::FIELDS.contains(&name.as_str())) {
            return Err(Error::invalid("update_mask", unknown, format!("must be one of {}", T::FIELDS.join(", "))));
        }
        let mut merged = requested.clone();
        merged.keep_unmasked(stored, self);
        Ok(merged)
    }
}

macro_rules! maskable {
    ($($settings:ident { $($field:ident),* })*) => {$(
        impl Maskable for $settings {
            const FIELDS: &[&str] = &[$(stringify!($field)),*];

            fn keep_unmasked(&mut self, stored: Self, mask: &UpdateMask) {
                $(if !mask.includes(stringify!($field)) {
                    self.$field = stored.$field;
                })*
            }
        }
    )*};
}

maskable! {
    CollectionSettings { ttl_ms, max_documents, max_bytes }
    DocumentRetention { after_ms, field, archive }
    MailboxSettings { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms }
    Quota { calls_per_second, max_documents, max_bytes }
    Retention { max_age_ms, max_count }
    Role { description, rules }
    Settings { unique_names, refuse_findings }
}
