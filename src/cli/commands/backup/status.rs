//! `meshstore backup status`: the state of scheduled backups.

use meshstore_client::ScheduledBackups;
use serde_json::Value;

use crate::{
    commands::status::scheduled_json,
    failure::Failure,
    output::{fields, time},
    session::Session,
};

pub(super) async fn show(session: &Session) -> Result<(), Failure> {
    let status = session.reader()?.cluster().status(false).await?;
    let json = status.backups.as_ref().map_or(Value::Null, scheduled_json);
    session.out.print(&json, || match &status.backups {
        Some(backups) => text(backups),
        None => "The cluster has made no scheduled backups. Configure them under [backup] in cluster.toml.".into(),
    })?;
    match status.backups.filter(|backups| !backups.alarm.is_empty()) {
        Some(backups) => Err(Failure::Failed(backups.alarm)),
        None => Ok(()),
    }
}

fn text(backups: &ScheduledBackups) -> String {
    let mut lines = vec![("made", format!("{}, one every {} s", backups.made, backups.every_ms / 1_000))];
    if let Some(last) = &backups.last {
        lines.push(("last", last.backup.clone()));
        let at = time(last.at_ms);
        let duration_ms = last.took_ms;
        lines.push(("", format!("{at}, by node {} in {duration_ms} ms: revision {}", last.node_id, last.revision)));
    }
    if let Some(failure) = &backups.failure {
        let times = failure.times;
        let at = time(failure.at_ms);
        let node = failure.node_id;
        lines.push(("failed", format!("{times} times, at {at} on node {node}: {}", failure.reason)));
    }
    if let Some(test_restore) = &backups.trial {
        let outcome = match (test_restore.problem.as_str(), test_restore.restored) {
            ("", true) => "test-restored".into(),
            ("", false) => "unchanged since it was written; not restored, because no node has its key".into(),
            (problem, _) if test_restore.hindered => format!("could not be tried: {problem}"),
            (problem, _) => format!("NOT RESTORABLE: {problem}"),
        };
        lines.push(("trial", format!("{}: {outcome}", test_restore.backup)));
    }
    fields(&lines)
}
