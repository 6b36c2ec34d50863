//! A transaction of the Rust client, whose blind writes wait for its next call.

use meshstore_api::telemetry;
use meshstore_client::{OpenTransaction, transaction::Answers};
use pyo3::prelude::*;

use crate::{
    connection::Connection,
    decoded::Decoded,
    errors::{self, Failure},
    message,
    pending::Pending,
    runtime::ProcessLocal,
};

/// An open transaction.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct Transaction(pub(crate) ProcessLocal<OpenTransaction>);

/// The outcome of several calls: the responses, the exception of the call after those if it has failed, and the revision of a commit.
struct Outcome(Vec<Decoded>, Option<meshstore_api::Error>, u64);

impl<'py> IntoPyObject<'py> for Outcome {
    type Target = pyo3::types::PyTuple;
    type Output = Bound<'py, Self::Target>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let Self(responses, failure, revision) = self;
        (responses, failure.map(|error| errors::to_exception(error).into_value(py)), revision).into_pyobject(py)
    }
}

#[pymethods]
impl Transaction {
    /// A handle whose calls are part of it.
    fn connection(&self) -> PyResult<Connection> {
        Ok(Connection(self.0.runtime.bind(meshstore_client::Client::clone(self.0.get()?))))
    }

    /// Adds a write that travels with the next call, and whose failure ends the transaction.
    fn defer(&self, method: &str, request: &Bound<'_, PyAny>) -> PyResult<()> {
        let (path, method) = message::method(method)?;
        self.0.get()?.defer_encoded(path, message::encode(method.input(), request)?).map_err(errors::to_exception)
    }

    /// Makes writes, each a method and a request, up to the first that fails. With `commit`, that ends the transaction.
    #[pyo3(signature = (calls, commit, traceparent = None, tracestate = None))]
    fn call_all(
        &self,
        calls: Vec<(String, Bound<'_, PyAny>)>,
        commit: bool,
        traceparent: Option<&str>,
        tracestate: Option<&str>,
    ) -> PyResult<Pending> {
        let mut encoded = Vec::new();
        let mut outputs = Vec::new();
        for (method, request) in calls {
            let (path, method) = message::method(&method)?;
            encoded.push((path.clone(), message::encode(method.input(), &request)?));
            outputs.push(method.output());
        }
        let transaction = self.0.get()?.clone();
        let call = async move {
            let Answers { responses, failure, revision } = transaction.call_all(encoded, commit).await?;
            let responses = outputs.into_iter().zip(responses).map(|(output, response)| Decoded::new(output, response));
            Ok::<_, Failure>(Outcome(responses.collect(), failure, revision))
        };
        Ok(Pending::new(self.0.runtime, telemetry::within_headers(traceparent, tracestate, call)))
    }

    fn roll_back(&self) -> PyResult<Pending> {
        let transaction = self.0.get()?.clone();
        Ok(Pending::new(self.0.runtime, async move { Ok(transaction.roll_back_now().await?) }))
    }
}
