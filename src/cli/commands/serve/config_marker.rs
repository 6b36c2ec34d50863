//! Prevents a node that has run with a configuration file from starting without one.
//!
//! Without its file, a node would serve its data without TLS, permissions, audit trail and backups, merely because it
//! was started in another directory. So an existing data directory may be used without a configuration file only if it
//! contains a marker file, and starting with a configuration file removes the marker.

use std::path::Path;

use meshstore_api::error::Fault;
use meshstore_node::identity::Directory;
use meshstore_platform::{Environment, config::Config, disk::OpenMode};

use super::FILE;
use crate::failure::Failure;

/// The marker: an empty file in the data directory.
const MARKER: &str = "NO_CONFIG";

/// Sets or removes the marker at startup. Errors: `Usage` if the node needs a configuration file; any error from
/// [`Directory::open`].
pub(super) fn update(environment: &Environment, config: &Config, is_built_in: bool) -> Result<(), Failure> {
    let data = &config.data_dir;
    let marker = data.join(MARKER);
    if marker.exists() == is_built_in {
        return Ok(());
    }
    let directory = Directory::open(environment, data, config.node.id)?;
    if is_built_in && directory.identity().cluster().is_some() {
        return Err(Failure::usage(format!(
            "there is no {FILE} here, but the node in {} has run with a configuration: name it with --config. To run without \
             one, and so without TLS and permissions, create the empty file {}",
            data.display(),
            marker.display()
        )));
    }
    set(environment, data, is_built_in)
}

/// Sets or removes the marker, whatever the directory was used for before.
pub(crate) fn set(environment: &Environment, data: &Path, is_built_in: bool) -> Result<(), Failure> {
    let disk = &environment.disk;
    let marker = data.join(MARKER);
    if marker.exists() == is_built_in {
        return Ok(());
    }
    let changed = if is_built_in { disk.open(&marker, OpenMode::Create).map(drop) } else { disk.remove_file(&marker) };
    Ok(changed.and_then(|()| disk.sync_dir(data)).map_err(|error| Fault::io("cannot change", &marker, &error))?)
}
