//! Static type information for a pipeline: which parts of its documents and values have a declared type.

use meshstore_api::{
    Error, Result,
    model::schema::{FieldType, TypedField},
};

use crate::{
    documents::json::path::{self, Path},
    query::value::Segment,
};

/// Max total bytes of the paths of typed fields. Each stage could multiply the paths, and they are sent with every
/// page.
const MAX_PATH_BYTES: usize = 256 << 10;
/// Bytes that a name counts towards that limit in addition to its length.
const NAME_OVERHEAD: usize = 24;

/// The typed parts of a value. Lists are transparent: a path stands for each of their elements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Types(Vec<TypedField>);

impl Types {
    pub(super) fn new(fields: Vec<TypedField>) -> Self {
        Self(fields)
    }

    /// The types of a value that is itself of type `kind`.
    pub(super) fn scalar(kind: FieldType) -> Self {
        Self(vec![TypedField { path: vec![], kind }])
    }

    pub(super) fn is(&self, kind: FieldType) -> bool {
        self.0.iter().any(|field| field.path.is_empty() && field.kind == kind)
    }

    /// The types of a member.
    pub(super) fn member(&self, name: &str) -> Self {
        Self(self.0.iter().filter_map(|field| field.within(name)).collect())
    }

    /// Adds the types of a member. Errors: `InvalidArgument` if there are too many.
    pub(super) fn add_member(&mut self, name: &str, member: Self) -> Result<()> {
        self.0.extend(member.0.into_iter().map(|field| field.under(name)));
        let names = self.0.iter().flat_map(|field| &field.path);
        if names.map(|name| name.len() + NAME_OVERHEAD).sum::<usize>() > MAX_PATH_BYTES {
            return Err(Error::invalid("pipeline", "", "makes documents with too many fields; copy fewer of them"));
        }
        Ok(())
    }

    pub(super) fn into_fields(self) -> Vec<TypedField> {
        self.0
    }

    pub(super) fn paths(&self, kind: FieldType) -> Vec<Vec<Segment>> {
        let fields = self.0.iter().filter(|field| field.kind == kind);
        fields.map(|field| field.path.iter().cloned().map(Segment::named).collect()).collect()
    }
}

/// Describes the documents that enter a stage.
pub(super) struct Input {
    /// Whether they are the collection's stored documents, which have built-in fields.
    pub(super) is_stored: bool,
    pub(super) types: Types,
}

impl Input {
    /// Documents that an earlier stage has computed.
    pub(super) fn computed(types: Types) -> Self {
        Self { is_stored: false, types }
    }

    /// Parses the name of a field. Errors: `InvalidArgument` naming `location`.
    pub(super) fn path(&self, location: &str, name: &str) -> Result<Path> {
        let path =
            if self.is_stored { path::parse(location, name)? } else { Path::Member(path::segments(location, name)?) };
        path.check_dots(location)?;
        Ok(path)
    }

    pub(super) fn types_at(&self, path: &Path) -> Types {
        match path {
            Path::Member(path) => path.iter().fold(self.types.clone(), |types, segment| types.member(segment.name())),
            builtin if builtin.is_datetime(&[]) => Types::scalar(FieldType::Datetime),
            Path::Id | Path::Builtin(_) => Types::default(),
        }
    }
}
