//! The metrics that etcd's usual alerts use, as far as they apply to this server.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use meshstore_etcd::wire;
use meshstore_node::{Leader, Node};
use meshstore_platform::metrics::{Text, resident_bytes};
use tonic::Code;

/// gRPC's codes are 0 to 16.
const CODES: usize = 17;

/// How often a method has responded with each code.
#[derive(Default)]
pub(super) struct Codes([AtomicU64; CODES]);

impl Codes {
    pub(super) fn count(&self, code: Code) {
        if let Some(counter) = self.0.get(code as usize) {
            counter.fetch_add(1, Relaxed);
        }
    }
}

/// The number of responses sent to clients of etcd, by gRPC path and code. The middleware's metrics differ: they count
/// our own errors, and every attempt that the edge makes.
pub(super) type Handled = BTreeMap<&'static str, Codes>;

pub(super) fn zeroed_counters() -> Handled {
    wire::GATEWAY.iter().map(|(_, path)| (*path, Codes::default())).collect()
}

pub(super) fn text(node: &Node, handled: &Handled) -> String {
    let mut text = Text::default();
    let leads = node.vitals().leader == Leader::Me;
    text.metric("etcd_server_has_leader", "gauge", "Whether this node hears from a leader.", node.is_healthy().into());
    text.metric("etcd_server_is_leader", "gauge", "Whether this node is the leader.", leads.into());
    text.metric(
        "etcd_server_leader_changes_seen_total",
        "counter",
        "The term of the last leader.",
        node.applied_term(),
    );
    text.metric("etcd_debugging_mvcc_current_revision", "gauge", "Revision of the state.", node.revision());
    let storage = node.storage_status();
    let file_bytes = storage.base_bytes + storage.run_bytes;
    text.metric("etcd_mvcc_db_total_size_in_bytes", "gauge", "Bytes of the data files.", file_bytes);
    let syncs = "etcd_disk_wal_fsync_duration_seconds";
    text.head(syncs, "histogram", "Latency of fdatasync on the log.");
    text.histogram(syncs, "", node.log_syncs());
    if let Some(bytes) = resident_bytes() {
        text.metric("process_resident_memory_bytes", "gauge", "Resident memory of the process.", bytes);
    }
    write_calls(&mut text, handled);
    text.into_text().replace("meshstore_", "")
}

fn write_calls(text: &mut Text, handled: &Handled) {
    let name = "grpc_server_handled_total";
    text.head(name, "counter", "Completed requests, and opened or rejected streams.");
    for (path, codes) in handled {
        let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let counts = (0..).map(Code::from_i32).zip(codes.0.iter().map(|counter| counter.load(Relaxed)));
        for (code, count) in counts.filter(|(_, count)| *count > 0) {
            let code = if code == Code::Ok { "OK".into() } else { format!("{code:?}") };
            text.value(name, &format!(r#"grpc_code="{code}",grpc_method="{method}",grpc_service="{service}""#), count);
        }
    }
}
