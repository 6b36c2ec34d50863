//! Opens what a node has on disk: its Raft log (the WAL), then its storage, which is fetched from a peer if it is damaged.

use std::sync::Arc;

use meshstore_api::error::Fault;
use meshstore_core::integrity::Accounts;
use meshstore_platform::{
    Environment,
    config::{self, Config, MemoryShares},
};
use meshstore_raft::log::{self, Log};
use meshstore_store::{EngineKind, NamedWorker, Store};

use super::{
    fault::Faults,
    repair::{self, Repair},
    start::{addresses, supervise},
};
use crate::{
    LOG_DIR, STORAGE_DIR,
    identity::{Directory, Formed},
    monitor::divergence,
};

/// Opens the log, and starts its writer.
///
/// Errors: it is damaged, or cannot be written.
pub(crate) fn open_log(
    environment: &Environment,
    config: &Config,
    memory: &MemoryShares,
    faults: &Faults,
) -> Result<Log, Fault> {
    let options = log::Options {
        segment_bytes: config.cluster.raft.segment_bytes,
        tail_bytes: memory.log_tail_bytes,
        ..log::Options::default()
    };
    let directory = config.data_dir.join(LOG_DIR);
    let (log, writer, signal) = Log::open(environment, &directory, options).map_err(with_rejoin_advice)?;
    supervise(environment, faults, ("log-writer", writer, signal));
    Ok(log)
}

/// Adds advice to a fault, if it is damage in the log or the identity. These are never repaired: the node might vote twice.
pub(crate) fn with_rejoin_advice(fault: Fault) -> Fault {
    if !fault.is_damage() {
        return fault;
    }
    fault.with_advice(
        "this holds what the node voted and acknowledged, so it is not repaired: restore the file, or bring the node back \
         under a new id (`meshstore recover node --help`)",
    )
}

/// Opens the storage. If it is damaged, or ends before the log begins, it is fetched from a peer first.
pub(crate) async fn open_or_repair(
    environment: &Environment,
    config: &Config,
    memory: &MemoryShares,
    directory: &Arc<Directory>,
    formed: &Formed,
    log: &Log,
) -> Result<(Store, Vec<NamedWorker>), Fault> {
    let storage = config.data_dir.join(STORAGE_DIR);
    let (Formed::Initialise { cluster, .. } | Formed::Adopted { cluster }) = formed;
    let repair = || -> Result<Repair<'_>, Fault> {
        let nodes = repair::known_nodes(addresses(config), &environment.disk, log, &storage)?;
        Ok(Repair { environment, directory, log, nodes, storage: storage.clone(), cluster: *cluster })
    };
    if let Some(outdated) = repair::outdated_storage(environment.disk.as_ref(), log, &storage)? {
        repair()?.replace_outdated(outdated).await?;
    }
    let opened = match divergence::read_mark(environment.disk.as_ref(), &storage)? {
        Some(fault) => Err(fault),
        None => open_store(environment, config, memory, formed, log),
    };
    let fault = match opened {
        Ok((store, workers)) if !repair::has_gap(log, store.checkpoint().as_ref()) => {
            align_log(log, &store)?;
            return Ok((store, workers));
        }
        Ok(_) => repair::lost_state_fault(log, &storage),
        Err(fault) if fault.is_damage() => fault,
        Err(fault) => return Err(fault),
    };
    repair()?.run(fault).await?;
    let (store, workers) = open_store(environment, config, memory, formed, log)?;
    align_log(log, &store)?;
    Ok((store, workers))
}

/// Aligns the log with the storage's checkpoint. This comes before Raft is recovered, which may have to purge entries that an
/// installed snapshot has replaced.
fn align_log(log: &Log, store: &Store) -> Result<(), Fault> {
    if let Some(checkpoint) = store.checkpoint() {
        log.truncate_if_conflicting(checkpoint.position)?;
        log.set_purge_floor(checkpoint.position);
    }
    Ok(())
}

fn open_store(
    environment: &Environment,
    config: &Config,
    memory: &MemoryShares,
    formed: &Formed,
    log: &Log,
) -> Result<(Store, Vec<NamedWorker>), Fault> {
    let (Formed::Initialise { cluster, .. } | Formed::Adopted { cluster }) = formed;
    let settings = &config.cluster.storage;
    let options = meshstore_store::Options {
        engine: engine(settings.engine),
        cache_bytes: settings.cache_bytes,
        flush_bytes: usize::try_from(settings.flush_bytes).unwrap_or(usize::MAX),
        flush_after: settings.flush_after,
        compact_bytes: settings.flush_bytes,
        undo_bytes: memory.view_bytes,
        floor_bytes: settings.reserve_bytes / 2,
        ..meshstore_store::Options::new(config.data_dir.join(STORAGE_DIR), *cluster)
    };
    Store::open(environment, options, Arc::new(Accounts), log.durable_index())
}

/// The engine that the configuration names.
pub(crate) fn engine(engine: config::Engine) -> EngineKind {
    match engine {
        config::Engine::Sled => EngineKind::Sled,
        config::Engine::Memory => EngineKind::Memory,
    }
}
