//! `meshstore backup prune`: deletes the backups that the retention rules do not keep.

use meshstore_platform::Environment;
use meshstore_server::backup::{Keep, Location, expendable_at};
use serde_json::json;

use crate::{failure::Failure, output::Output};

pub(super) async fn prune(out: &Output, location: &str, keep: Keep, dry_run: bool) -> Result<(), Failure> {
    let environment = Environment::real();
    let location = Location::open(&environment.disk, location)?;
    let names = location.names().await?;
    let expired = expendable_at(&names, keep, environment.clock.wall_ms());
    for name in expired.iter().filter(|_| !dry_run) {
        location.delete(name).await?;
    }
    let files: Vec<String> = expired.iter().map(|name| format!("{name}.backup")).collect();
    let retained = names.len() - expired.len();
    out.print(&json!({ "deleted": files, "kept": retained, "dry_run": dry_run }), || {
        let verb = if dry_run { "would be deleted" } else { "deleted" };
        let mut lines: Vec<String> = files.iter().map(|file| format!("{file} {verb}")).collect();
        lines.push(format!("{} {verb}, {retained} kept", expired.len()));
        lines.join("\n")
    })
}
