//! Decodes protobuf messages into dictionaries, straight from their bytes.
//!
//! A dictionary has every field of its message. It starts as a copy of the defaults, so only the fields that were sent cost time.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Display,
    sync::OnceLock,
};

use bytes::{Buf, Bytes};
use meshstore_api::{
    Error, Result,
    proto::json::{
        descriptors,
        reflect::{FieldDescriptor, Kind, MessageDescriptor},
    },
};
use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, decode_length_delimiter, decode_varint, skip_field},
};
use pyo3::{
    IntoPyObjectExt,
    prelude::*,
    types::{PyBytes, PyDict, PyList, PyString},
};

use crate::{
    errors,
    message::{MAX_DEPTH, descriptor},
};

/// A message that Python gets as a dictionary with all its fields.
pub(crate) struct Decoded {
    descriptor: MessageDescriptor,
    encoded: Bytes,
}

impl Decoded {
    pub(crate) fn new(descriptor: MessageDescriptor, encoded: Bytes) -> Self {
        Self { descriptor, encoded }
    }

    /// Converts a value of the generated message type `name`.
    pub(crate) fn from_typed(name: &str, message: &impl Message) -> Result<Self> {
        Ok(Self::new(descriptor(name)?, message.encode_to_vec().into()))
    }
}

impl<'py> IntoPyObject<'py> for Decoded {
    type Target = PyDict;
    type Output = Bound<'py, PyDict>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        Layout::of(py, &self.descriptor)?.decode(py, &self.encoded, MAX_DEPTH)
    }
}

/// What decoding needs to know of a message type, with its names as Python strings.
struct Layout {
    defaults: Py<PyDict>,
    fields: BTreeMap<u32, Field>,
}

struct Field {
    name: Py<PyString>,
    shape: Shape,
    kind: Kind,
    /// The layout of its messages, once one was decoded. Types may contain each other.
    layout: OnceLock<&'static Layout>,
}

#[derive(Clone, Copy)]
enum Shape {
    Single,
    List,
    Map,
}

impl Layout {
    fn of(py: Python<'_>, descriptor: &MessageDescriptor) -> PyResult<&'static Self> {
        static LAYOUTS: OnceLock<HashMap<String, Layout>> = OnceLock::new();
        let named = |message: MessageDescriptor| Ok((message.full_name().to_owned(), Self::new(py, &message)?));
        let layouts = cached(&LAYOUTS, || descriptors().all_messages().map(named).collect::<PyResult<_>>())?;
        layouts.get(descriptor.full_name()).ok_or_else(|| unreadable("its type is unknown"))
    }

    fn new(py: Python<'_>, message: &MessageDescriptor) -> PyResult<Self> {
        let defaults = PyDict::new(py);
        let mut fields = BTreeMap::new();
        for descriptor in message.fields() {
            let field = Field::new(py, &descriptor);
            match field.shape {
                // Zeros encode the default of every type.
                Shape::Single if !descriptor.supports_presence() => {
                    defaults.set_item(&field.name, field.decode(py, &mut [0_u8; 8].as_slice(), 0)?)?;
                }
                _ => defaults.set_item(&field.name, py.None())?,
            }
            fields.insert(descriptor.number(), field);
        }
        Ok(Self { defaults: defaults.unbind(), fields })
    }

    fn decode<'py>(&self, py: Python<'py>, mut encoded: &[u8], depth: usize) -> PyResult<Bound<'py, PyDict>> {
        let depth = depth.checked_sub(1).ok_or_else(|| unreadable("it is nested too deeply"))?;
        let message = self.defaults.bind(py).copy()?;
        for Field { name, shape, .. } in self.fields.values() {
            match shape {
                Shape::Single => {}
                Shape::List => message.set_item(name, PyList::empty(py))?,
                Shape::Map => message.set_item(name, PyDict::new(py))?,
            }
        }
        while !encoded.is_empty() {
            let (number, wire_type) = decode_key(&mut encoded).map_err(unreadable)?;
            match self.fields.get(&number) {
                Some(field) => field.decode_into(&message, wire_type, &mut encoded, depth)?,
                None => skip_field(wire_type, number, &mut encoded, DecodeContext::default()).map_err(unreadable)?,
            }
        }
        Ok(message)
    }
}

impl Field {
    fn new(py: Python<'_>, descriptor: &FieldDescriptor) -> Self {
        let shape = match (descriptor.is_map(), descriptor.is_list()) {
            (true, _) => Shape::Map,
            (false, true) => Shape::List,
            (false, false) => Shape::Single,
        };
        let name = PyString::intern(py, descriptor.name()).unbind();
        Self { name, shape, kind: descriptor.kind(), layout: OnceLock::new() }
    }

    /// Decodes one occurrence of this field, and stores it in its message.
    fn decode_into(
        &self,
        message: &Bound<'_, PyDict>,
        wire_type: WireType,
        encoded: &mut &[u8],
        depth: usize,
    ) -> PyResult<()> {
        let py = message.py();
        let container = || message.as_any().get_item(&self.name);
        match self.shape {
            Shape::List if wire_type == WireType::LengthDelimited && wire_type != self.kind.wire_type() => {
                let list = container()?.cast_into::<PyList>()?;
                let mut packed = delimited(encoded)?;
                while !packed.is_empty() {
                    list.append(self.decode(py, &mut packed, depth)?)?;
                }
                Ok(())
            }
            _ if wire_type != self.kind.wire_type() => Err(unreadable(format!("{} has another type", self.name))),
            Shape::Single => message.set_item(&self.name, self.decode(py, encoded, depth)?),
            Shape::List => container()?.cast_into::<PyList>()?.append(self.decode(py, encoded, depth)?),
            Shape::Map => {
                let entry = self.decode(py, encoded, depth)?;
                container()?.set_item(entry.get_item("key")?, entry.get_item("value")?)
            }
        }
    }

    /// Decodes one value of this field's type.
    fn decode<'py>(&self, py: Python<'py>, encoded: &mut &[u8], depth: usize) -> PyResult<Bound<'py, PyAny>> {
        let mut varint = || decode_varint(encoded).map_err(unreadable);
        match &self.kind {
            Kind::Bool => (varint()? != 0).into_bound_py_any(py),
            Kind::Uint32 | Kind::Uint64 => varint()?.into_bound_py_any(py),
            Kind::Int32 | Kind::Int64 => varint()?.cast_signed().into_bound_py_any(py),
            Kind::Enum(values) => {
                let number = varint()?.cast_signed();
                match i32::try_from(number).ok().and_then(|number| values.get_value(number)) {
                    Some(known) => known.name().into_bound_py_any(py),
                    None => number.into_bound_py_any(py),
                }
            }
            Kind::Fixed32 => encoded.try_get_u32_le().map_err(unreadable)?.into_bound_py_any(py),
            Kind::Fixed64 => encoded.try_get_u64_le().map_err(unreadable)?.into_bound_py_any(py),
            Kind::Double => encoded.try_get_f64_le().map_err(unreadable)?.into_bound_py_any(py),
            Kind::String => Ok(PyString::from_bytes(py, delimited(encoded)?).map_err(unreadable)?.into_any()),
            Kind::Bytes => Ok(PyBytes::new(py, delimited(encoded)?).into_any()),
            Kind::Message(descriptor) => {
                let layout = cached(&self.layout, || Layout::of(py, descriptor))?;
                Ok(layout.decode(py, delimited(encoded)?, depth)?.into_any())
            }
            Kind::Float | Kind::Sint32 | Kind::Sint64 | Kind::Sfixed32 | Kind::Sfixed64 => {
                Err(unreadable(format!("the type of {} is not supported", self.name)))
            }
        }
    }
}

/// Makes the value before it locks the cell. Making it can run Python code, so another thread may fork meanwhile.
fn cached<T>(cell: &OnceLock<T>, make: impl FnOnce() -> PyResult<T>) -> PyResult<&T> {
    match cell.get() {
        Some(value) => Ok(value),
        None => make().map(|value| cell.get_or_init(|| value)),
    }
}

/// Takes a value that is preceded by its length.
fn delimited<'e>(encoded: &mut &'e [u8]) -> PyResult<&'e [u8]> {
    let length = decode_length_delimiter(&mut *encoded).map_err(unreadable)?;
    encoded.split_off(..length).ok_or_else(|| unreadable("it ends within a field"))
}

fn unreadable(reason: impl Display) -> PyErr {
    errors::to_exception(Error::Unexpected(format!("the response cannot be read: {reason}")))
}
