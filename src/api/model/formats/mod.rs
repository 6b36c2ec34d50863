//! Reading and writing JSON and text files, with error messages for their authors.

pub mod file_kind;
pub mod json;
mod json_errors;
pub mod json_value;
pub mod lookalike;
pub mod settings_file;
pub mod stored_json;
pub mod text;
pub mod text_file;
