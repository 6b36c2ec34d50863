//! Lets a released message grow in `proto/` while its Rust type keeps its shape.
//!
//! Adding a field is compatible on the wire, but breaks Rust programs that build or match the generated struct. So `proto::v1` is
//! generated without the additions that [`ADDED`] lists. `proto::latest` has a successor of the same name for each type that has
//! grown, and for each message and service that contains a grown message.

use std::{collections::BTreeSet, error::Error, fmt::Write as _};

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor, OneofDescriptor};
use tonic_prost_build::{Builder, FileDescriptorSet};

use crate::calls::{PACKAGE, camel_case, snake_case};

/// The fields and enum values that were added to released types, as `Message.field`, `Enum.VALUE` or `Message.Enum.VALUE`.
const ADDED: &[&str] = &[
    "ConfigureMailboxRequest.update_mask",
    "ConfigureRegistryRequest.update_mask",
    "DeadLetter.envelope",
    "Delivery.envelope",
    "ExplainPolicyResponse.by_groups",
    "FilterOperator.FILTER_OPERATOR_MATCHES",
    "MailboxStatus.blocked",
    "MailboxStatus.discarded",
    "MailboxTotals.discarded",
    "PutQuotaRequest.update_mask",
    "PutRoleRequest.update_mask",
    "RequestCollectionRequest.update_mask",
    "SetDocumentRetentionRequest.update_mask",
    "SetRetentionRequest.update_mask",
    "StatusResponse.alarms",
    "StatusResponse.erasure",
    "StatusResponse.old_key_ids",
    "TransactRequest.keep_leases",
    "UpdateRequest.replacement_json",
    "WhoAmIResponse.groups_omitted",
];

/// Removes the additions, which leaves the released shapes. Errors: an addition is not in the protos.
pub(crate) fn remove_additions(files: &mut FileDescriptorSet) -> Result<(), Box<dyn Error>> {
    for name in ADDED {
        remove(files, name).ok_or(format!("src/api/successors.rs lists {name}, which is not in the protos"))?;
    }
    Ok(())
}

fn remove(files: &mut FileDescriptorSet, name: &str) -> Option<()> {
    let (parent, member) = name.rsplit_once('.')?;
    let (outer, nested) = parent.split_once('.').unwrap_or((parent, ""));
    let mut own_files = files.file.iter_mut().filter(|file| file.package() == PACKAGE);
    own_files.find_map(|file| {
        // The path of a source location alternates between field numbers of `descriptor.proto` and indexes into those
        // fields.
        let message = (0..).zip(&mut file.message_type).find(|(_, message)| message.name() == outer);
        let (siblings, position) = match message {
            Some((at, message)) if nested.is_empty() => {
                (vec![4, at, 2], remove_first(&mut message.field, |field| field.name() == member)?)
            }
            Some((at, message)) => {
                let (inner, enum_proto) =
                    (0..).zip(&mut message.enum_type).find(|(_, enum_proto)| enum_proto.name() == nested)?;
                (vec![4, at, 4, inner, 2], remove_first(&mut enum_proto.value, |value| value.name() == member)?)
            }
            None => {
                let (at, enum_proto) =
                    (0..).zip(&mut file.enum_type).find(|(_, enum_proto)| enum_proto.name() == parent)?;
                (vec![5, at, 2], remove_first(&mut enum_proto.value, |value| value.name() == member)?)
            }
        };
        let comments = &mut file.source_code_info.as_mut()?.location;
        let removed = [siblings.as_slice(), &[position]].concat();
        comments.retain(|comment| !comment.path.starts_with(&removed));
        for comment in comments.iter_mut().filter(|comment| comment.path.starts_with(&siblings)) {
            if let Some(later) = comment.path.get_mut(siblings.len()).filter(|at| **at > position) {
                *later -= 1;
            }
        }
        Some(())
    })
}

/// Removes the first item that matches, and returns its position.
fn remove_first<T>(items: &mut Vec<T>, matches: impl Fn(&T) -> bool) -> Option<i32> {
    let position = items.iter().position(matches)?;
    items.remove(position);
    position.try_into().ok()
}

/// The types that have a successor.
pub(crate) struct Successors {
    pool: DescriptorPool,
    /// Their full names.
    names: BTreeSet<String>,
}

impl Successors {
    /// Finds the types with additions, and the messages that contain them. A field of an enum type is a number in Rust, so a
    /// grown enum does not affect the messages that use it.
    pub(crate) fn find(pool: DescriptorPool) -> Self {
        let extended = ADDED.iter().filter_map(|name| name.split('.').next());
        let mut found = Self { pool, names: extended.map(|name| format!("{PACKAGE}.{name}")).collect() };
        loop {
            let container = found.pool.all_messages().find(|message| {
                !found.names.contains(message.full_name())
                    && message.fields().any(|field| found.has_successor_type(&field))
            });
            let Some(container) = container else { return found };
            found.names.insert(container.full_name().into());
        }
    }

    /// Generates the successors and the services that use them. All other types refer to `v1`.
    pub(crate) fn generate(&self, mut builder: Builder, mut files: FileDescriptorSet) -> Result<(), Box<dyn Error>> {
        let has_successor = |name: &str| self.names.contains(name.trim_start_matches('.'));
        for file in files.file.iter_mut().filter(|file| file.package() == PACKAGE) {
            let messages = file.message_type.iter().map(|message| message.name());
            for name in messages.chain(file.enum_type.iter().map(|enum_proto| enum_proto.name())) {
                let full_name = format!(".{PACKAGE}.{name}");
                if !has_successor(&full_name) {
                    builder = builder.extern_path(full_name, format!("crate::proto::v1::{name}"));
                }
            }
            file.service.retain(|service| {
                service.method.iter().any(|call| has_successor(call.input_type()) || has_successor(call.output_type()))
            });
            // Comments refer to services by their positions, which have changed.
            file.source_code_info = None;
        }
        Ok(builder.compile_fds(files)?)
    }

    /// Generates `From` in both directions for each message. Added fields get their defaults when converting from `v1`,
    /// and are dropped when converting back.
    pub(crate) fn conversions(&self) -> Result<String, Box<dyn Error>> {
        let mut code = String::new();
        let messages = self.names.iter().filter_map(|name| self.pool.get_message_by_name(name));
        for message in messages.filter(|message| !message.is_map_entry()) {
            self.write_conversion(&message, "super::v1", "self", &mut code)?;
            self.write_conversion(&message, "self", "super::v1", &mut code)?;
        }
        Ok(code)
    }

    fn write_conversion(
        &self,
        message: &MessageDescriptor,
        from: &str,
        to: &str,
        code: &mut String,
    ) -> Result<(), Box<dyn Error>> {
        let name = message.name();
        writeln!(code, "impl From<{from}::{name}> for {to}::{name} {{")?;
        writeln!(code, "fn from(message: {from}::{name}) -> Self {{ Self {{")?;
        let is_plain = |field: &FieldDescriptor| field.containing_oneof().is_none_or(|oneof| oneof.is_synthetic());
        for field in message.fields().filter(is_released).filter(is_plain) {
            writeln!(code, "r#{0}: message.r#{0}{1},", field.name(), self.field_conversion(&field))?;
        }
        for oneof in message.oneofs().filter(|oneof| !oneof.is_synthetic()) {
            write_oneof(&oneof, from, to, code)?;
        }
        writeln!(code, "..Self::default() }} }} }}")?;
        // prost boxes the fields of recursive messages.
        writeln!(code, "impl From<Box<{from}::{name}>> for Box<{to}::{name}> {{")?;
        writeln!(code, "fn from(message: Box<{from}::{name}>) -> Self {{ Box::new((*message).into()) }} }}")?;
        Ok(())
    }

    fn field_conversion(&self, field: &FieldDescriptor) -> &'static str {
        if !self.has_successor_type(field) {
            ""
        } else if field.is_map() {
            ".into_iter().map(|(key, value)| (key, value.into())).collect()"
        } else if field.is_list() {
            ".into_iter().map(Into::into).collect()"
        } else {
            ".map(Into::into)"
        }
    }

    /// Whether the type of the field is a message with a successor.
    fn has_successor_type(&self, field: &FieldDescriptor) -> bool {
        field.kind().as_message().is_some_and(|message| self.names.contains(message.full_name()))
    }
}

fn write_oneof(oneof: &OneofDescriptor, from: &str, to: &str, code: &mut String) -> Result<(), Box<dyn Error>> {
    let cases: Vec<_> = oneof.fields().filter(is_released).collect();
    if cases.is_empty() {
        return Ok(());
    }
    let path = format!("{}::{}", snake_case(oneof.parent_message().name()), camel_case(oneof.name()));
    writeln!(code, "r#{0}: match message.r#{0} {{", oneof.name())?;
    for case in cases.iter().map(|field| camel_case(field.name())) {
        writeln!(code, "Some({from}::{path}::{case}(value)) => Some({to}::{path}::{case}(value.into())),")?;
    }
    Ok(writeln!(code, "_ => None }},")?)
}

fn is_released(field: &FieldDescriptor) -> bool {
    !ADDED.contains(&format!("{}.{}", field.parent_message().name(), field.name()).as_str())
}
