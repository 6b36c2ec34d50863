//! Encodes dictionaries as protobuf messages, using the proto descriptors, so a new RPC needs no code here.
//!
//! Keys are proto field names, and enum values are given by name. `None` is an absent field. Nothing is coerced: a
//! value of another type is refused with the name of its field.

use std::{collections::HashMap, sync::LazyLock};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    proto::json::{
        descriptors,
        reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value},
    },
};
use prost::Message;
use pyo3::{
    prelude::*,
    types::{PyBool, PyBytes, PyDict, PyInt, PyList, PyString},
};

use crate::errors::{self, wrong_type};

/// The maximum nesting depth of a message. It stops the conversion of a dictionary that contains itself.
pub(crate) const MAX_DEPTH: usize = 64;

/// Maps the short name of each RPC, such as `Storage/Get`, to its path and descriptor.
static METHODS: LazyLock<HashMap<String, (String, MethodDescriptor)>> = LazyLock::new(|| {
    let mut methods = HashMap::new();
    for service in descriptors().services() {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            methods.insert(format!("{}/{}", service.name(), method.name()), (path, method));
        }
    }
    methods
});

/// The path and the descriptor of a call.
pub(crate) fn method(name: &str) -> PyResult<&'static (String, MethodDescriptor)> {
    METHODS
        .get(name)
        .ok_or_else(|| errors::to_exception(Error::invalid("method", name, "must name a call, like Storage/Get")))
}

/// Encodes a dictionary as the message that `descriptor` describes.
pub(crate) fn encode(descriptor: MessageDescriptor, fields: &Bound<'_, PyAny>) -> PyResult<Bytes> {
    Ok(message_from_python(descriptor, "request", fields, MAX_DEPTH)?.encode_to_vec().into())
}

/// The descriptor of a message of `meshstore.v1`.
pub(crate) fn descriptor(name: &str) -> Result<MessageDescriptor> {
    let found = descriptors().get_message_by_name(&format!("meshstore.v1.{name}"));
    found.ok_or_else(|| Error::Unexpected(format!("the protos have no message {name}")))
}

fn message_from_python(
    descriptor: MessageDescriptor,
    name: &str,
    input: &Bound<'_, PyAny>,
    depth: usize,
) -> PyResult<DynamicMessage> {
    let fields = input.cast::<PyDict>().map_err(|_| wrong_type(name, "a dict", input))?;
    let depth =
        depth.checked_sub(1).ok_or_else(|| errors::to_exception(Error::invalid(name, "", "is nested too deeply")))?;
    let mut message = DynamicMessage::new(descriptor.clone());
    // Iterate over a copy, because another thread may change the dictionary meanwhile.
    for (key, input) in fields.copy()? {
        let key = text(name, &key)?;
        let unknown =
            || errors::to_exception(Error::invalid(&key, "", format!("is not a field of {}", descriptor.name())));
        let field = descriptor.get_field_by_name(&key).ok_or_else(unknown)?;
        if input.is_none() {
            continue;
        }
        let value = if field.is_map() {
            map_from_python(&field, &input, depth)?
        } else if field.is_list() {
            let items = input.cast::<PyList>().map_err(|_| wrong_type(&key, "a list", &input))?;
            Value::List(items.iter().map(|item| value_from_python(&field, &item, depth)).collect::<PyResult<_>>()?)
        } else {
            value_from_python(&field, &input, depth)?
        };
        let set = message.try_set_field(&field, value);
        set.map_err(|_| errors::to_exception(Error::invalid(key, "", "cannot be set from Python")))?;
    }
    Ok(message)
}

fn map_from_python(field: &FieldDescriptor, input: &Bound<'_, PyAny>, depth: usize) -> PyResult<Value> {
    let entries = input.cast::<PyDict>().map_err(|_| wrong_type(field.name(), "a dict", input))?;
    let unsupported = || errors::to_exception(Error::invalid(field.name(), "", "cannot be set from Python"));
    let Kind::Message(entry) = field.kind() else { return Err(unsupported()) };
    let mut map = HashMap::new();
    for (key, value) in entries.copy()? {
        let key = value_from_python(&entry.map_entry_key_field(), &key, depth)?;
        let value = value_from_python(&entry.map_entry_value_field(), &value, depth)?;
        map.insert(key.into_map_key().ok_or_else(unsupported)?, value);
    }
    Ok(Value::Map(map))
}

fn value_from_python(field: &FieldDescriptor, input: &Bound<'_, PyAny>, depth: usize) -> PyResult<Value> {
    let name = field.name();
    let type_error = |expected| wrong_type(name, expected, input);
    Ok(match field.kind() {
        Kind::String => Value::String(text(name, input)?),
        Kind::Bytes => {
            Value::Bytes(Bytes::copy_from_slice(input.cast::<PyBytes>().map_err(|_| type_error("bytes"))?.as_bytes()))
        }
        Kind::Bool => Value::Bool(input.cast::<PyBool>().map_err(|_| type_error("a bool"))?.is_true()),
        Kind::Double => Value::F64(input.extract().map_err(|_| type_error("a float"))?),
        Kind::Float => Value::F32(input.extract().map_err(|_| type_error("a float"))?),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(integer(name, input, "0 to 2**64 - 1")?),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(integer(name, input, "0 to 2**32 - 1")?),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(integer(name, input, "-2**63 to 2**63 - 1")?),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(integer(name, input, "-2**31 to 2**31 - 1")?),
        Kind::Message(descriptor) => Value::Message(message_from_python(descriptor, name, input, depth)?),
        Kind::Enum(descriptor) => {
            let input = text(name, input)?;
            let unknown = || {
                let names: Vec<_> = descriptor.values().map(|value| value.name().to_owned()).collect();
                errors::to_exception(Error::invalid(name, &input, format!("must be one of {}", names.join(", "))))
            };
            Value::EnumNumber(descriptor.get_value_by_name(&input).ok_or_else(unknown)?.number())
        }
    })
}

/// The text of a `str`.
pub(crate) fn text(name: &str, input: &Bound<'_, PyAny>) -> PyResult<String> {
    let text = input.cast::<PyString>().map_err(|_| wrong_type(name, "a str", input))?.to_cow();
    Ok(text
        .map_err(|_| errors::to_exception(Error::invalid(name, "", "must be Unicode without lone surrogates")))?
        .into_owned())
}

fn integer<T: TryFrom<i128>>(name: &str, input: &Bound<'_, PyAny>, range: &str) -> PyResult<T> {
    if !input.is_instance_of::<PyInt>() || input.is_instance_of::<PyBool>() {
        return Err(wrong_type(name, "an int", input));
    }
    let number = input.extract::<i64>().map(i128::from).or_else(|_| input.extract::<u64>().map(i128::from));
    let in_range = number.ok().and_then(|number| number.try_into().ok());
    in_range.ok_or_else(|| errors::to_exception(Error::invalid(name, "", format!("must be from {range}"))))
}
