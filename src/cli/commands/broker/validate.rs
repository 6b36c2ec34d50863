//! `meshstore broker validate`: documents that do not fit the schema of their collection.

use indicatif::{ProgressBar, ProgressStyle};
use meshstore_client::Documents;
use serde_json::json;

use crate::{
    failure::Failure,
    output::{cell, table, visible},
    session::Session,
};

pub(super) async fn run(session: &Session, documents: &Documents) -> Result<(), Failure> {
    let bar = ProgressBar::new(documents.show().await?.documents);
    if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos} of {len} documents, {eta} left") {
        bar.set_style(style);
    }
    let found = documents.misfits(|checked| bar.set_position(checked)).await?;
    let checked = bar.position();
    bar.finish_and_clear();
    let items = found.iter().map(|one| json!({ "id": one.id, "field": one.field, "rule": one.rule }));
    let json = json!({ "checked": checked, "misfits": items.collect::<Vec<_>>() });
    let row = |text: &str| cell(&visible(text));
    session.out.answer(&json, || match found.is_empty() {
        true => format!("all {checked} documents fit"),
        false => table(
            &["id", "field", "what is wrong"],
            found.iter().map(|one| vec![row(&one.id), row(&one.field), row(&one.rule)]),
        ),
    })?;
    if found.is_empty() { Ok(()) } else { Err(Failure::Said(crate::failure::CONFLICT)) }
}
