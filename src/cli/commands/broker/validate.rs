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
    let misfits = documents.misfits(|checked| bar.set_position(checked)).await?;
    let checked = bar.position();
    bar.finish_and_clear();
    let items = misfits.iter().map(|misfit| json!({ "id": misfit.id, "field": misfit.field, "rule": misfit.rule }));
    let json = json!({ "checked": checked, "misfits": items.collect::<Vec<_>>() });
    let escape = |text: &str| cell(&visible(text));
    session.out.answer(&json, || match misfits.is_empty() {
        true => format!("all {checked} documents fit"),
        false => table(
            &["id", "field", "what is wrong"],
            misfits.iter().map(|misfit| vec![escape(&misfit.id), escape(&misfit.field), escape(&misfit.rule)]),
        ),
    })?;
    if misfits.is_empty() { Ok(()) } else { Err(Failure::Exit(crate::failure::CONFLICT)) }
}
