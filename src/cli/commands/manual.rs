//! `meshstore manual`: writes the manual pages.

use std::path::Path;

use crate::{failure::Failure, input::grammar, output::Output};

/// Writes a manual page for each command.
pub(crate) fn run(dir: &Path, json: bool) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(grammar::command(), dir));
    written.map_err(|error| Failure::Failed(format!("cannot write into {}: {error}", dir.display())))?;
    let first = dir.join("meshstore.1").display().to_string();
    Output::new(json)
        .print(&serde_json::json!({ "file": first }), || format!("wrote the manual; read it with: man -l {first}"))
}
