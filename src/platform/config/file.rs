//! The format of `cluster.toml`, and the rules for its values. Every error names a line.

use std::{collections::BTreeMap, fmt::Display, ops::Range, path::Path, time::Duration};

use meshstore_api::{
    limits,
    model::{
        audit::{Reads, Rules},
        file_kind::FileKind,
    },
};
use serde::Deserialize;
use toml::Spanned;

use super::{
    Address, Cluster, Console, Engine, Invalid, Limits, Node, Raft, Storage, Tls,
    backup::{self, BackupTable},
    console::{self, ConsoleTable},
    cors::{self, CorsTable},
    encryption::{self, Encryption, EncryptionTable},
    etcd::{self, Etcd, EtcdTable},
    memory::{MIN_LIMIT_MIB, MemoryShares, MemorySizing},
    syntax,
    tls::{self, AuthTable, TlsTable},
};
use crate::os::{MemoryLimit, MemorySource};

/// The validated content of the file, and the positions of the nodes' addresses in it.
pub(super) struct ParsedFile {
    pub(super) cluster: Cluster,
    pub(super) tls: Option<Tls>,
    pub(super) origins: Vec<String>,
    pub(super) console: Console,
    pub(super) audits_etcd: bool,
    pub(super) etcd: Etcd,
    pub(super) dns_zone: Option<String>,
    pub(super) encryption: Option<Encryption>,
    pub(super) memory_bytes: usize,
    pub(super) memory: MemorySizing,
    pub(super) address_spans: AddressSpans,
}

/// Byte ranges of the addresses in the text.
pub(super) type AddressSpans = BTreeMap<Address, Range<usize>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    cluster: ClusterTable,
    #[serde(default)]
    storage: StorageTable,
    #[serde(default)]
    raft: RaftTable,
    #[serde(default)]
    limits: LimitsTable,
    #[serde(default)]
    audit: AuditTable,
    encryption: Option<Spanned<EncryptionTable>>,
    backup: Option<BackupTable>,
    tls: Option<TlsTable>,
    auth: Option<AuthTable>,
    #[serde(default)]
    cors: CorsTable,
    #[serde(default)]
    console: ConsoleTable,
    #[serde(default)]
    etcd: EtcdTable,
    #[serde(default)]
    node: Vec<Spanned<NodeTable>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterTable {
    name: Spanned<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct StorageTable {
    engine: Option<Spanned<String>>,
    cache_mib: Option<Spanned<u64>>,
    flush_mib: Option<Spanned<u64>>,
    flush_after_s: Option<Spanned<u64>>,
    reserve_mib: Option<Spanned<u64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RaftTable {
    heartbeat_ms: Option<Spanned<u64>>,
    election_min_ms: Option<Spanned<u64>>,
    election_max_ms: Option<Spanned<u64>>,
    lease_reads: Option<bool>,
    keep_entries: Option<Spanned<u64>>,
    keep_mib: Option<Spanned<u64>>,
    segment_mib: Option<Spanned<u64>>,
    check_entries: Option<Spanned<u64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct LimitsTable {
    calls_per_principal: Option<Spanned<u64>>,
    watch_mib: Option<Spanned<u64>>,
    memory_mib: Option<Spanned<u64>>,
    node_memory_mib: Option<Spanned<u64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct AuditTable {
    on: Option<bool>,
    reads: Option<Spanned<String>>,
    keep_days: Option<Spanned<u64>>,
    keep_mib: Option<Spanned<u64>>,
    etcd: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeTable {
    id: Spanned<u64>,
    client: Spanned<String>,
    peer: Spanned<String>,
    http: Spanned<String>,
    data_dir: Option<Spanned<String>>,
}

/// The text and path of the file, used to add line numbers to errors.
pub(super) struct Source<'a> {
    pub(super) text: &'a str,
    pub(super) path: &'a Path,
}

impl Source<'_> {
    fn line(&self, offset: usize) -> usize {
        self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
    }

    pub(super) fn invalid(&self, span: &Range<usize>, rule: impl Into<String>) -> Invalid {
        Invalid::at(self.path, Some(self.line(span.start)), rule)
    }

    /// Reads a numeric setting, which must be within `allowed`; `default` if it is not set.
    pub(super) fn number(
        &self,
        name: &str,
        setting: Option<&Spanned<u64>>,
        default: u64,
        allowed: Range<u64>,
    ) -> Result<u64, Invalid> {
        let Some(setting) = setting else { return Ok(default) };
        let value = *setting.get_ref();
        if allowed.contains(&value) {
            return Ok(value);
        }
        let rule = format!("{name} must be from {} to {} (given: {value})", allowed.start, allowed.end - 1);
        Err(self.invalid(&setting.span(), rule))
    }
}

/// Reads and checks the text of a file.
pub(super) fn read(text: &str, path: &Path) -> Result<ParsedFile, Invalid> {
    let source = Source { text, path };
    let file: File = toml::from_str(text).map_err(|error| match FileKind::Configuration.mistaken(text) {
        Some(rule) => Invalid::at(path, None, rule),
        None => {
            Invalid::at(path, error.span().map(|span| source.line(span.start)), syntax::describe_error(text, &error))
        }
    })?;
    let name = file.cluster.name.get_ref();
    if name.is_empty() || name.chars().count() > 64 || name.chars().any(char::is_control) {
        return Err(
            source.invalid(&file.cluster.name.span(), "the cluster's name must have 1 to 64 printable characters")
        );
    }
    let storage = storage(&source, &file.storage)?;
    let raft = raft(&source, &file.raft)?;
    let limits = limits(&source, &file.limits)?;
    let memory_bytes = memory_bytes(&source, &file.limits)?;
    let memory = memory(&source, &file.storage, &file.limits)?;
    let audit = audit(&source, &file.audit)?;
    let backup = file.backup.as_ref().map(|table| backup::read(&source, table)).transpose()?;
    let encryption = file.encryption.map(|table| encryption::read(&source, &table, backup.as_ref())).transpose()?;
    let (nodes, address_spans) = nodes(&source, &file.node)?;
    let tls = tls::read(&source, file.tls.as_ref(), file.auth.as_ref(), nodes.len())?;
    let origins = cors::read(&source, &file.cors)?;
    let console = console::read(&source, &file.console, tls.as_ref())?;
    let cluster = Cluster { name: name.clone(), storage, raft, limits, audit, backup, nodes };
    Ok(ParsedFile {
        cluster,
        tls,
        origins,
        console,
        audits_etcd: file.audit.etcd.unwrap_or(false),
        etcd: etcd::read(&source, &file.etcd)?,
        dns_zone: etcd::dns_zone(&source, &file.etcd)?,
        encryption,
        memory_bytes,
        memory,
        address_spans,
    })
}

fn storage(source: &Source<'_>, table: &StorageTable) -> Result<Storage, Invalid> {
    let engine = match &table.engine {
        None => Engine::default(),
        Some(name) => name.get_ref().parse().map_err(|rule: String| source.invalid(&name.span(), rule))?,
    };
    let default = MemoryShares::default();
    let cache_mib =
        source.number("cache_mib", table.cache_mib.as_ref(), default.cache_bytes as u64 >> 20, 1..1_048_577)?;
    let flush_mib =
        source.number("flush_mib", table.flush_mib.as_ref(), default.memtable_bytes as u64 >> 20, 1..16_385)?;
    let flush_after_s = source.number("flush_after_s", table.flush_after_s.as_ref(), 30, 1..86_401)?;
    let reserve_mib = source.number("reserve_mib", table.reserve_mib.as_ref(), 256, 16..1_048_577)?;
    Ok(Storage {
        engine,
        cache_bytes: cache_mib << 20,
        flush_bytes: flush_mib << 20,
        flush_after: Duration::from_secs(flush_after_s),
        reserve_bytes: reserve_mib << 20,
    })
}

fn limits(source: &Source<'_>, table: &LimitsTable) -> Result<Limits, Invalid> {
    let default = limits::CALLS_PER_PRINCIPAL as u64;
    let calls = source.number("calls_per_principal", table.calls_per_principal.as_ref(), default, 1..1_000_001)?;
    let default = MemoryShares::default().watch_bytes as u64 >> 20;
    let watch_mib = source.number("watch_mib", table.watch_mib.as_ref(), default, 1..16_385)?;
    let size = |number| usize::try_from(number).unwrap_or(usize::MAX);
    Ok(Limits { calls_per_principal: size(calls), watch_bytes: size(watch_mib << 20) })
}

fn memory_bytes(source: &Source<'_>, table: &LimitsTable) -> Result<usize, Invalid> {
    let default = limits::MEMORY_BYTES as u64 >> 20;
    let memory_mib = source.number("memory_mib", table.memory_mib.as_ref(), default, 128..1_048_577)?;
    Ok(usize::try_from(memory_mib << 20).unwrap_or(usize::MAX))
}

fn memory(source: &Source<'_>, storage: &StorageTable, limits: &LimitsTable) -> Result<MemorySizing, Invalid> {
    let setting = limits.node_memory_mib.as_ref();
    let limit_mib = source.number("node_memory_mib", setting, 0, MIN_LIMIT_MIB..16_777_217)?;
    Ok(MemorySizing {
        limit: setting.map(|_| MemoryLimit { bytes: limit_mib << 20, source: MemorySource::Setting }),
        derives_cache: storage.cache_mib.is_none(),
        derives_memtable: storage.flush_mib.is_none(),
        derives_watches: limits.watch_mib.is_none(),
        derives_calls: limits.memory_mib.is_none(),
    })
}

fn audit(source: &Source<'_>, table: &AuditTable) -> Result<Rules, Invalid> {
    let reads = match table.reads.as_ref().map(|reads| (reads.get_ref().as_str(), reads.span())) {
        None => Reads::default(),
        Some(("sync", _)) => Reads::Sync,
        Some(("batched", _)) => Reads::Batched,
        Some(("off", _)) => Reads::Off,
        Some((other, span)) => {
            return Err(source.invalid(&span, format!("reads = \"{other}\": must be \"sync\", \"batched\" or \"off\"")));
        }
    };
    let keep_days = source.number("keep_days", table.keep_days.as_ref(), 90, 1..36_501)?;
    let keep_mib = source.number("keep_mib", table.keep_mib.as_ref(), 4_096, 1..1_048_577)?;
    Ok(Rules { on: table.on.unwrap_or(true), reads, keep_ms: keep_days * 86_400_000, keep_bytes: keep_mib << 20 })
}

fn raft(source: &Source<'_>, table: &RaftTable) -> Result<Raft, Invalid> {
    let heartbeat = source.number("heartbeat_ms", table.heartbeat_ms.as_ref(), 100, 10..10_001)?;
    let min = source.number("election_min_ms", table.election_min_ms.as_ref(), 300, 20..60_001)?;
    let max = source.number("election_max_ms", table.election_max_ms.as_ref(), 500, 20..120_001)?;
    // If a rule concerns several values, the error names the line of the first one that is in the file.
    let invalid_at_first = |fields: [&Option<Spanned<u64>>; 2], rule: String| {
        let span = fields.into_iter().flatten().next().map(Spanned::span);
        Invalid::at(source.path, span.map(|span| source.line(span.start)), rule)
    };
    if min <= 2 * heartbeat {
        let rule = format!(
            "election_min_ms ({min}) must be more than twice heartbeat_ms ({heartbeat}), otherwise one lost heartbeat starts an election"
        );
        return Err(invalid_at_first([&table.election_min_ms, &table.heartbeat_ms], rule));
    }
    if max <= min {
        let rule = format!(
            "election_max_ms ({max}) must be more than election_min_ms ({min}): each node waits for a random time between the two"
        );
        return Err(invalid_at_first([&table.election_max_ms, &table.election_min_ms], rule));
    }
    let keep_entries = source.number("keep_entries", table.keep_entries.as_ref(), 50_000, 0..10_000_001)?;
    let keep_mib = source.number("keep_mib", table.keep_mib.as_ref(), 128, 1..1_048_577)?;
    let segment_mib = source.number("segment_mib", table.segment_mib.as_ref(), 64, 1..1_025)?;
    let check_entries = source.number("check_entries", table.check_entries.as_ref(), 4_096, 1..1_000_001)?;
    let ms = Duration::from_millis;
    Ok(Raft {
        heartbeat: ms(heartbeat),
        election_min: ms(min),
        election_max: ms(max),
        lease_reads: table.lease_reads.unwrap_or(false),
        keep_entries,
        keep_bytes: keep_mib << 20,
        segment_bytes: segment_mib << 20,
        check_entries,
    })
}

fn nodes(source: &Source<'_>, tables: &[Spanned<NodeTable>]) -> Result<(Vec<Node>, AddressSpans), Invalid> {
    if tables.is_empty() {
        return Err(Invalid::at(source.path, None, "there is no [[node]]; a cluster needs at least one"));
    }
    let mut ids = Unique::new("node id");
    let mut directories = Unique::new("data_dir");
    let mut addresses = Unique::new("address");
    let mut nodes = Vec::new();
    for table in tables.iter().map(Spanned::get_ref) {
        let id = *table.id.get_ref();
        if id == 0 {
            return Err(source.invalid(&table.id.span(), "a node id must be at least 1"));
        }
        ids.insert(source, id, table.id.span())?;
        let mut address = |text: &Spanned<String>| {
            let address: Address = text.get_ref().parse().map_err(|rule: String| source.invalid(&text.span(), rule))?;
            addresses.insert(source, address.clone(), text.span())?;
            Ok(address)
        };
        let client = address(&table.client)?;
        let peer = address(&table.peer)?;
        let http = address(&table.http)?;
        let mut data_dir = None;
        if let Some(setting) = &table.data_dir {
            if setting.get_ref().is_empty() {
                return Err(source.invalid(&setting.span(), "data_dir must not be empty"));
            }
            // Nodes on different machines may use the same path.
            directories.insert(source, format!("{} on {}", setting.get_ref(), client.host()), setting.span())?;
            data_dir = Some(source.path.parent().unwrap_or(Path::new("")).join(setting.get_ref()));
        }
        nodes.push(Node { id, client, peer, http, data_dir });
    }
    nodes.sort_by_key(|node| node.id);
    Ok((nodes, addresses.seen))
}

/// Values that may occur in the file only once.
struct Unique<T> {
    noun: &'static str,
    seen: BTreeMap<T, Range<usize>>,
}

impl<T: Ord + Display> Unique<T> {
    fn new(noun: &'static str) -> Self {
        Self { noun, seen: BTreeMap::new() }
    }

    fn insert(&mut self, source: &Source<'_>, value: T, span: Range<usize>) -> Result<(), Invalid> {
        if let Some(first) = self.seen.get(&value) {
            let rule = format!("{} {value} is used here and in line {}", self.noun, source.line(first.start));
            return Err(source.invalid(&span, rule));
        }
        self.seen.insert(value, span);
        Ok(())
    }
}

/// Refuses plaintext addresses that other machines can reach, unless `--insecure` is set: they might be exposed by accident.
pub(super) fn require_loopback(
    text: &str,
    path: &Path,
    node: &Node,
    tls: Option<&Tls>,
    spans: &AddressSpans,
) -> Result<(), Invalid> {
    let plaintext: &[&Address] = match tls {
        None => &[&node.client, &node.peer, &node.http],
        Some(tls) if !tls.http => &[&node.http],
        Some(_) => &[],
    };
    let Some(exposed) = plaintext.iter().find(|address| !address.is_loopback()) else { return Ok(()) };
    let line = spans.get(exposed).map(|span| Source { text, path }.line(span.start));
    let rule = if tls.is_none() {
        format!(
            "{exposed} can be reached by other machines, but node {} runs without TLS: whoever reaches it may read and \
             write everything. Set up [tls] (`meshstore security init --help`), use 127.0.0.1, or pass --insecure if \
             the network is trusted",
            node.id
        )
    } else {
        format!(
            "{exposed} can be reached by other machines, but health and metrics are in plain text there. Use 127.0.0.1, \
             write http = true under [tls], or pass --insecure if the network is trusted"
        )
    };
    Err(Invalid::at(path, line, rule))
}
