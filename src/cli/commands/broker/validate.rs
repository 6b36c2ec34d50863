//! `meshstore broker validate`: finds documents that violate their collection's schema.

use indicatif::{ProgressBar, ProgressStyle};
use meshstore_client::Documents;
use serde_json::json;

use crate::{
    failure::Failure,
    output::{cell, table},
    session::Session,
};

pub(super) async fn run(session: &Session, documents: &Documents) -> Result<(), Failure> {
    let bar = ProgressBar::new(documents.show().await?.documents);
    if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos} of {len} documents, {eta} left") {
        bar.set_style(style);
    }
    let violations = documents.misfits(|checked| bar.set_position(checked)).await?;
    let checked = bar.position();
    bar.finish_and_clear();
    let items = violations
        .iter()
        .map(|violation| json!({ "id": violation.id, "field": violation.field, "rule": violation.rule }));
    let json = json!({ "checked": checked, "misfits": items.collect::<Vec<_>>() });
    session.out.print(&json, || match violations.is_empty() {
        true => format!("all {checked} documents fit"),
        false => table(
            &["id", "field", "what is wrong"],
            violations.iter().map(|violation| vec![cell(&violation.id), cell(&violation.field), cell(&violation.rule)]),
        ),
    })?;
    if violations.is_empty() { Ok(()) } else { Err(Failure::Exit(crate::failure::CONFLICT)) }
}
