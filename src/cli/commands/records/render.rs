//! Prints the records of a [`Keyspace`] as text, tables and JSON.

use bytes::Bytes;
use meshstore_client::{Json, Page, PageRequest, Stored};
use serde_json::{Map, Value};

use super::Keyspace;
use crate::{
    failure::Failure,
    input::paging::Paging,
    output::{self, Output},
};

/// The value of a record: bytes or JSON.
pub(crate) trait RecordValue {
    /// The argument's name in the help text.
    const ARGUMENT: &str;
    /// The help text on how to pass a value.
    const SOURCES: &str;

    fn as_bytes(&self) -> &[u8];
    fn insert_into(&self, object: &mut Map<String, Value>, field: &str);
}

impl RecordValue for Bytes {
    const ARGUMENT: &str = "VALUE";
    const SOURCES: &str =
        "Pass VALUE as text, @FILE to read a file, or - to read standard input. Write @@ for a leading @.";

    fn as_bytes(&self) -> &[u8] {
        self
    }

    fn insert_into(&self, object: &mut Map<String, Value>, field: &str) {
        output::put_bytes(object, field, self);
    }
}

impl RecordValue for Json {
    const ARGUMENT: &str = "JSON";
    const SOURCES: &str = "Pass JSON as text, @FILE to read a file, or - to read standard input.";

    fn as_bytes(&self) -> &[u8] {
        self.raw().as_bytes()
    }

    fn insert_into(&self, object: &mut Map<String, Value>, field: &str) {
        object.insert(field.into(), output::parsed(self.raw()));
    }
}

pub(super) fn record<K: Keyspace>(out: &Output, key: &str, stored: &Stored<K::Value>) -> Result<(), Failure> {
    out.print(&object::<K>(key, stored), || {
        let mut lines = vec![
            (K::NAMES.key_field, key.to_owned()),
            (K::NAMES.value_field, output::display_bytes(stored.value.as_bytes())),
        ];
        lines.extend(output::version_fields(stored));
        output::fields(&lines)
    })
}

pub(crate) async fn list<K: Keyspace, R>(
    out: &Output,
    paging: &Paging,
    fetch: impl Fn(PageRequest) -> R,
) -> Result<(), Failure>
where
    R: Future<Output = meshstore_api::Result<Page<(String, Stored<K::Value>)>>>,
{
    let key_column = K::NAMES.key_field.replace('_', " ");
    let columns = [&key_column, K::NAMES.value_field, "version", "revision", "updated"];
    paging.print(out, &columns, fetch, |(key, stored)| object::<K>(key, stored), |(key, stored)| row(key, stored)).await
}

pub(crate) fn object<K: Keyspace>(key: &str, stored: &Stored<K::Value>) -> Value {
    let mut object = Map::new();
    object.insert(K::NAMES.key_field.into(), key.into());
    stored.value.insert_into(&mut object, K::NAMES.value_field);
    output::put_version(&mut object, stored);
    Value::Object(object)
}

fn row(key: &str, stored: &Stored<impl RecordValue>) -> Vec<String> {
    vec![
        output::cell(&output::key(key)),
        output::cell(&output::display_bytes(stored.value.as_bytes())),
        stored.version.to_string(),
        stored.mod_revision.to_string(),
        output::time(stored.updated_at_ms),
    ]
}
