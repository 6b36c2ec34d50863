//! `/metrics`: everything that a node counts and measures, in Prometheus' text format. `docs/guides/monitoring.md` explains the metrics;
//! the dashboard in `docs/grafana.json` shows them.

mod instances;
mod mail;

use meshstore_api::model::health::{Health, MeshHealth, NodeState};
use meshstore_domain::presence::{health::Observer, meshes::Meshes};
use meshstore_node::{Counts, Node, Status, WatchCounts};
use meshstore_platform::metrics::{Text, label, resident_bytes};

use super::MetricSources;
use crate::{backup::Backups, execution::blocking, services};

/// The text of `/metrics`.
pub(super) fn text(node: &Node, MetricSources { calls, backups }: &MetricSources) -> String {
    let status = blocking(|| node.status(false));
    let counts = node.counts();
    let mut text = Text::default();
    write_node(node, &status, &mut text);
    write_storage(node, &status, &counts, &mut text);
    write_log(node, &status, &counts, &mut text);
    write_members(&status, &mut text);
    write_reads(node, &counts, &mut text);
    write_watches(node, &mut text);
    mail::write(node, &mut text);
    write_meshes(node, &mut text);
    write_backups(node, backups, &mut text);
    write_erasure(node, &status, &mut text);
    if let Some(bytes) = resident_bytes() {
        gauges(&mut text, [("memory_bytes", "Resident memory of the process.", bytes)]);
    }
    calls.write(&mut text);
    text.into_text()
}

fn gauges<const N: usize>(text: &mut Text, gauges: [(&str, &str, u64); N]) {
    for (name, help, value) in gauges {
        text.metric(name, "gauge", help, value);
    }
}

fn counters<const N: usize>(text: &mut Text, counters: [(&str, &str, u64); N]) {
    for (name, help, value) in counters {
        text.metric(name, "counter", help, value);
    }
}

fn write_node(node: &Node, status: &Status, text: &mut Text) {
    let disk = status.disk.unwrap_or_default();
    let rows = [
        ("disk_free_bytes", "Free bytes on the file system of the data.", disk.free),
        ("disk_needed_bytes", "Bytes that should be free.", disk.needed),
        ("disk_alarm", "1 while this node is short of disk space, 2 while its disk is full.", disk.level as u64),
        (
            "writes_refused",
            "Whether this leader rejects writes that grow the data.",
            u64::from(status.writes_refused.is_some()),
        ),
        (
            "state_diverged",
            "Whether replicas differ: this node from the majority, or, on the leader, too many from each other.",
            u64::from(status.divergence.is_some()),
        ),
        ("is_leader", "Whether this node is the leader.", u64::from(status.role == "leader")),
        ("leader_id", "The leader, 0 if none is known.", status.leader_id.unwrap_or(0)),
        ("term", "Raft term.", status.term),
        ("revision", "Revision of the state.", status.revision),
        ("sessions", "Open sessions.", status.sessions),
    ];
    gauges(text, rows);
    text.seconds("data_age_seconds", "Maximum staleness of this node's data.", node.age_ms());
    text.seconds("clock_skew_seconds", "How far this node's clock is from the cluster's time.", node.clock_skew_ms());
    let unreachable = node.security().map_or(0, |security| security.unreachable_issuers().len());
    gauges(text, [("issuers_unreachable", "Issuers of tokens whose keys this node cannot fetch.", unreachable as u64)]);
    if let Some(at_ms) = node.certificate_expires_at_ms() {
        let left_ms = at_ms.saturating_sub(node.wall_ms());
        text.seconds("certificate_expiry_seconds", "Time until the certificate of this node expires.", left_ms);
    }
    if let Some(by_ms) = node.certificate_renew_by_ms() {
        let left_ms = by_ms.saturating_sub(node.wall_ms());
        text.seconds("certificate_renewal_seconds", "Time until the renewal of that certificate is overdue.", left_ms);
    }
}

fn write_storage(node: &Node, status: &Status, counts: &Counts, text: &mut Text) {
    let storage = node.storage_status();
    let unflushed = status.applied_index.saturating_sub(status.flushed_index);
    let rows = [
        ("flushed_index", "Last log index flushed to disk.", status.flushed_index),
        ("unflushed_entries", "Entries applied but not yet flushed.", unflushed),
        ("memtable_bytes", "Bytes of the active memtable.", storage.memtable_bytes as u64),
        ("frozen_tables", "Memtables that wait to be flushed.", storage.frozen_tables as u64),
        ("frozen_bytes", "Bytes of memtables that wait to be flushed.", storage.frozen_bytes as u64),
        ("runs", "Runs on disk.", storage.runs as u64),
        ("run_bytes", "Bytes of the runs.", storage.run_bytes),
        ("base_bytes", "Bytes of the base.", storage.base_bytes),
        ("open_views", "Open views.", storage.open_views as u64),
        ("undo_bytes", "Bytes kept for open views only.", storage.undo_bytes as u64),
    ];
    gauges(text, rows);
    let flushed = "Time since the last flush, or since the node started.";
    text.seconds("flush_age_seconds", flushed, counts.since_flush_ms);
    if let Some(files) = node.encryption_status() {
        let rows = [
            ("old_key_bytes", "Bytes of the log and data files under an old master key.", files.old_key_bytes),
            ("unencrypted_bytes", "Bytes of unencrypted log and data files.", files.unencrypted_bytes),
            (
                "key_missing",
                "Whether a restart would fail with the master keys now in the key source.",
                u64::from(node.key_alarm().is_some()),
            ),
        ];
        gauges(text, rows);
    }
}

fn write_log(node: &Node, status: &Status, counts: &Counts, text: &mut Text) {
    let log = node.log_statistics();
    let unapplied = status.committed_index.saturating_sub(status.applied_index);
    let rows = [
        ("log_last_index", "Last index in the log.", status.last_log_index),
        ("log_committed_index", "Last index known to be committed.", status.committed_index),
        ("log_applied_index", "Last index applied.", status.applied_index),
        ("log_purged_index", "Last index purged.", status.purged_index),
        ("log_segments", "Segments of the log.", log.segments),
        ("log_tail_bytes", "Bytes of the log held in memory.", log.tail_bytes),
        ("apply_lag_entries", "Entries that are committed and not applied here.", unapplied),
        ("proposals_waiting", "Proposals waiting to be added to a log entry.", counts.waiting),
        ("proposals_waiting_bytes", "Bytes of proposals that have no outcome yet.", counts.waiting_bytes),
    ];
    gauges(text, rows);
    let totals = [
        ("log_syncs_total", "Batches written to the log, one fdatasync each.", log.batches),
        ("log_entries_total", "Entries written to the log.", log.entries),
        ("log_bytes_total", "Bytes written to the log.", log.bytes),
        ("proposals_total", "Proposals that this node put into log entries as the leader.", counts.proposals),
        ("proposed_entries_total", "Log entries that this node proposed as the leader.", counts.entries),
    ];
    counters(text, totals);
    let measures = node.measures();
    text.head("writes_shed_total", "counter", "Writes that this node refused as an overloaded leader, by principal.");
    for (principal, count) in measures.shedding.totals() {
        text.value("writes_shed_total", &label("principal", &principal), count);
    }
    let histograms = [
        ("log_sync_seconds", "Latency of fdatasync on the log.", node.log_syncs()),
        (
            "commit_seconds",
            "On the leader: from when a proposal was queued until it was on a quorum's disks and applied here.",
            &measures.commit,
        ),
        ("apply_seconds", "Latency of applying a log entry.", node.applies()),
        (
            "read_index_seconds",
            "Latency of read index rounds: to a quorum on the leader, to the leader on a follower.",
            &measures.read_index,
        ),
    ];
    for (name, help, histogram) in histograms {
        text.head(name, "histogram", help);
        text.histogram(name, "", histogram);
    }
}

fn write_backups(node: &Node, backups: &Backups, text: &mut Text) {
    let Some(ledger) = backups.ledger(node) else { return };
    let newest_ms = ledger.last.as_ref().map_or(ledger.since_ms, |last| last.at_ms);
    let age = "Age of the last scheduled backup.";
    text.seconds("backup_age_seconds", age, node.wall_ms().saturating_sub(newest_ms));
    let rows = [
        (
            "backup_failures",
            "Failed backups since the last successful one.",
            ledger.failed.map_or(0, |failed| failed.times),
        ),
        (
            "backup_trial_failed",
            "Whether the last test restore failed.",
            ledger.trial.as_ref().map_or(0, |trial| trial.has_failed().into()),
        ),
        (
            "backup_trial_hindered",
            "Whether the last test restore could not run; the backup may still be intact.",
            ledger.trial.as_ref().map_or(0, |trial| trial.was_hindered().into()),
        ),
    ];
    gauges(text, rows);
}

fn write_erasure(node: &Node, status: &Status, text: &mut Text) {
    let pending = blocking(|| services::erasure::pending(node, status.members.iter().map(|member| member.node_id)));
    let help = "How long ago the last erasure began; 0 if it is complete.";
    text.seconds("erasure_pending_seconds", help, pending.map_or(0, |pending| pending.age_ms));
}

fn write_watches(node: &Node, text: &mut Text) {
    let WatchCounts { watchers, ring_bytes, oldest_revision, told: changes_sent, overtaken } = node.watch_counts();
    let rows = [
        ("watchers", "Active watches.", watchers),
        ("watch_ring_bytes", "Bytes of recent changes that are kept for watchers.", ring_bytes),
        ("watch_oldest_revision", "The oldest revision after which all changes are kept.", oldest_revision),
    ];
    gauges(text, rows);
    let totals = [
        ("watch_changes_total", "Changes that were sent to watchers.", changes_sent),
        ("watch_overtaken_total", "Watches whose revision was not available on this node.", overtaken),
    ];
    counters(text, totals);
}

/// Totals of all meshes, and single services.
fn write_meshes(node: &Node, text: &mut Text) {
    let observer = Observer { wall_ms: node.wall_ms() };
    let read = || -> meshstore_api::Result<Vec<(String, MeshHealth)>> {
        let view = node.local_view()?;
        Meshes::read(&view)?.iter().map(|mesh| Ok((mesh.name.clone(), observer.health(&view, mesh)?))).collect()
    };
    let named = blocking(read).unwrap_or_default();
    instances::write(node, &named, text);
    let meshes: Vec<MeshHealth> = named.into_iter().map(|(_, health)| health).collect();
    text.head("meshes", "gauge", "Meshes, by their observed health.");
    for health in Health::ALL {
        let count = meshes.iter().filter(|mesh| mesh.health == health).count();
        text.value("meshes", &format!("health=\"{}\"", health.name()), count as u64);
    }
    let nodes = || meshes.iter().flat_map(|mesh| &mesh.nodes);
    text.head("mesh_nodes", "gauge", "Nodes of all meshes, by whether their engines are present or why not.");
    for state in NodeState::ALL {
        for drained in [false, true] {
            let count = nodes().filter(|node| node.state == state && node.drained == drained).count();
            text.value("mesh_nodes", &format!("state=\"{}\",drained=\"{drained}\"", state.name()), count as u64);
        }
    }
    let down = meshes.iter().map(|mesh| u64::from(mesh.links_down)).sum();
    let damped = nodes().map(|node| node.damped_peers.len() as u64).sum();
    let parked = nodes().filter_map(|node| node.backlog).map(|backlog| backlog.parked).sum();
    let rows = [
        ("mesh_links_down", "Routes between present nodes that are reported as down.", down),
        ("mesh_links_damped", "Reports of a link as up that are withheld because it flaps.", damped),
        ("mesh_parked_messages", "Messages that wait for a path to their destination.", parked),
    ];
    gauges(text, rows);
}

fn write_members(status: &Status, text: &mut Text) {
    text.head(
        "member_lag_entries",
        "gauge",
        "On the leader: entries that are in its log and not known to be on a member's disk.",
    );
    for member in &status.members {
        if let Some(matched) = member.matched_index {
            let lag = status.last_log_index.saturating_sub(matched);
            text.value("member_lag_entries", &format!("member=\"{}\"", member.node_id), lag);
        }
    }
}

fn write_reads(node: &Node, counts: &Counts, text: &mut Text) {
    let Counts { linearizable, at_least, stale, .. } = *counts;
    text.head("reads_total", "counter", "Reads, by consistency mode.");
    for (mode, count) in [("linearizable", linearizable), ("at_least", at_least), ("stale", stale)] {
        text.value("reads_total", &format!("mode=\"{mode}\""), count);
    }
    // The same as `/readyz`, as a number for alerts.
    let ready = u64::from(node.check_ready().is_ok());
    text.metric("ready", "gauge", "Whether the node is ready: what /readyz says.", ready);
}
