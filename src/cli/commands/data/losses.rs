//! Counts the data that a migration would lose, before anything is changed, and refuses to destroy it without `--confirm`.

use meshstore_api::Error;
use meshstore_client::Broker;
use meshstore_domain::documents::migration::losses::Risk;
use serde_json::{Value, json};

use crate::{failure::Failure, session::Session};

/// A risk that matches at least one document, or whose documents could not be counted.
pub(super) struct Loss {
    /// What causes it, such as "undoing migration 2".
    title: String,
    risk: Risk,
    /// The number of documents, or why they could not be counted.
    count: Result<u64, Error>,
}

impl Loss {
    fn message(&self) -> String {
        match &self.count {
            Ok(count) => self.risk.describe(Some(*count)),
            Err(error) => format!("{} ({error})", self.risk.describe(None)),
        }
    }

    fn line(&self) -> String {
        format!("{}: {}", self.title, self.message())
    }

    pub(super) fn json(&self) -> Value {
        json!({ "message": self.message(), "count": self.count.as_ref().ok(), "destroys": self.risk.destroys() })
    }
}

/// Counts the documents at risk.
pub(super) async fn count(broker: &Broker, title: &str, risks: Vec<Risk>) -> Vec<Loss> {
    let mut losses = Vec::new();
    for risk in risks {
        match broker.collection(risk.collection.as_str()).count(&risk.filter).await {
            Ok(0) | Err(Error::NotFound { .. }) => {}
            count => losses.push(Loss { title: title.into(), risk, count }),
        }
    }
    losses
}

/// Prints the losses on standard error.
pub(super) fn warn(session: &Session, losses: &[Loss]) {
    for loss in losses {
        session.out.note(&format!("warning: {}", loss.line()));
    }
}

/// Errors: `Unmet` with a list of the losses that destroy data, if there are any.
pub(super) fn check_none_destroys(losses: &[Loss]) -> Result<(), Failure> {
    let lines: Vec<String> = losses.iter().filter(|loss| loss.risk.destroys()).map(Loss::line).collect();
    if lines.is_empty() {
        return Ok(());
    }
    Err(Failure::Unmet(format!("{}\nto destroy this data, add --confirm", lines.join("\n"))))
}
