//! Collections of documents, with their declarations, schemas, migrations and statistics.

pub mod declaration;
pub mod document;
pub mod duplicate;
pub mod insight;
pub mod migration;
pub mod schema;
