//! The native module of the Python package: a thin binding of the Rust client. The public API is written in Python.
//!
//! Everything that waits returns a [`Pending`](pending::Pending). Python either blocks on it without the GIL, or
//! hands it to the [`Mailbox`](mailbox::Mailbox) of its event loop. No thread of the runtime ever touches Python, so the
//! interpreter can exit at any time. `meshstore/_native.pyi` has the types.

mod connection;
mod decoded;
mod errors;
mod graph;
mod lease;
mod mailbox;
mod message;
mod pending;
mod receive;
mod run;
mod runtime;
mod socket_pair;
mod transaction;
mod watch;

/// The Rust client of meshstore. Use the package `meshstore`, not this module.
#[pyo3::pymodule(name = "_native")]
mod native {
    use std::cell::OnceCell;

    use meshstore_api::{Error, model::json, proto::topology::spec_message};
    use meshstore_client::{mesh_file::MeshFile, write_back::Defaults};
    use pyo3::{Bound, PyAny, PyResult, types::PyAnyMethods};

    use super::decoded::Decoded;
    #[pymodule_export]
    use super::{
        connection::Connection,
        graph::{Graph, GraphFollower},
        lease::LeaseGuard,
        mailbox::Mailbox,
        pending::Pending,
        receive::{Consumer, Received},
        run::{Job, Runner},
        transaction::Transaction,
        watch::Watch,
    };

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");

    /// The `TopologySpec` of a mesh file in JSON.
    #[pyo3::pyfunction]
    fn topology_spec(mesh_file: &str) -> PyResult<Decoded> {
        let spec = json::parsed("spec", mesh_file).and_then(|file: MeshFile| {
            let definition = file.definition().map_err(|rule| Error::invalid("spec", "", rule))?;
            Decoded::from_typed("TopologySpec", &spec_message(definition.spec, definition.join_key))
        });
        spec.map_err(super::errors::to_exception)
    }

    /// The JSON to store when a model instance replaces a stored document. `round_trip` is a function from text to optional text.
    #[pyo3::pyfunction]
    fn write_back(stored: &str, after: &str, round_trip: &Bound<'_, PyAny>) -> PyResult<String> {
        let raised = OnceCell::new();
        let call = |text: &str| round_trip.call1((text,))?.extract::<Option<String>>();
        let merged = meshstore_client::write_back::write_back(stored, after, Defaults::Write, |text| {
            call(text).unwrap_or_else(|error| {
                raised.get_or_init(|| error);
                None
            })
        });
        raised.into_inner().map_or_else(|| merged.map_err(super::errors::to_exception), Err)
    }
}
