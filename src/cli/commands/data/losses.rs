//! Finds the data and the rules that a migration would lose, before anything is changed, and refuses that without `--confirm`.

use meshstore_api::{
    Error,
    model::{document::Collection, migration::Change},
};
use meshstore_client::Broker;
use meshstore_domain::documents::migration::losses::{Forecast, Risk};
use serde_json::{Value, json};

use crate::{failure::Failure, session::Session};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    DestroysData,
    RemovesRules,
    /// Nothing is destroyed, but a rollback does not restore the documents exactly.
    NotUndone,
}

/// A removal of rules, or a risk that matches at least one document, or whose documents could not be counted.
pub(super) struct Loss {
    /// What causes it, such as "undoing migration 2".
    title: String,
    kind: Kind,
    message: String,
    /// The number of documents, if they were counted.
    count: Option<u64>,
}

impl Loss {
    /// A removal of rules, as [`removed_rules`] describes it.
    pub(super) fn of_rules(title: &str, message: String) -> Self {
        Self { title: title.into(), kind: Kind::RemovesRules, message, count: None }
    }

    fn of_risk(title: &str, risk: &Risk, count: Result<u64, Error>) -> Self {
        let message = match &count {
            Ok(count) => risk.describe(Some(*count)),
            Err(error) => format!("{} ({error})", risk.describe(None)),
        };
        let kind = if risk.destroys() { Kind::DestroysData } else { Kind::NotUndone };
        Self { title: title.into(), kind, message, count: count.ok() }
    }

    fn destroys(&self) -> bool {
        self.kind != Kind::NotUndone
    }

    fn line(&self) -> String {
        format!("{}: {}", self.title, self.message)
    }

    pub(super) fn json(&self) -> Value {
        json!({ "message": self.message, "count": self.count, "destroys": self.destroys() })
    }
}

/// Describes the rules that the next changes of a forecast remove. `existing` has the collections of their service.
pub(super) fn removed_rules(
    forecast: &Forecast,
    changes: &[Change],
    existing: &[Collection],
) -> Result<Vec<String>, Error> {
    forecast.removed_rules(changes, |name: &str| {
        let is_named = |collection: &&Collection| collection.name.rsplit('.').next() == name.rsplit('.').next();
        Ok(existing.iter().find(is_named).map(|collection| collection.schema.clone()).unwrap_or_default())
    })
}

/// Counts the documents at risk.
pub(super) async fn count(broker: &Broker, title: &str, risks: Vec<Risk>) -> Vec<Loss> {
    let mut losses = Vec::new();
    for risk in risks {
        match broker.collection(risk.collection.as_str()).count(&risk.filter).await {
            Ok(0) | Err(Error::NotFound { .. }) => {}
            count => losses.push(Loss::of_risk(title, &risk, count)),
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

/// Errors: `Unmet` with a list of the losses that destroy data or remove rules, if there are any.
pub(super) fn check_none_destroys(losses: &[Loss]) -> Result<(), Failure> {
    let has = |kind: Kind| losses.iter().any(|loss| loss.kind == kind);
    let purpose = match (has(Kind::DestroysData), has(Kind::RemovesRules)) {
        (false, false) => return Ok(()),
        (true, false) => "destroy this data",
        (false, true) => "remove these rules",
        (true, true) => "destroy this data and remove these rules",
    };
    let lines: Vec<String> = losses.iter().filter(|loss| loss.destroys()).map(Loss::line).collect();
    Err(Failure::Unmet(format!("{}\nto {purpose}, add --confirm", lines.join("\n"))))
}
