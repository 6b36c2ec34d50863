//! Options that many commands share, and the parsers of their values: durations, times, fences and read modes.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use clap::{ArgMatches, Args, Subcommand, parser::ValueSource};
use meshstore_api::model::{millis, principal::LOGIN_TOKEN_PREFIX, settings_file, text_file};
use meshstore_client::{
    Builder, Client, CredentialSource, Fence, ReadMode, Tls,
    connection_string::{
        DEFAULT_ENDPOINTS, {self},
    },
};
use meshstore_platform::{Clock, clock::RealClock};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::pipe;
use crate::{failure::Failure, output::lists::TableFormat, session::Session};

/// The environment variable with the token itself, for setups without a token file. There is no flag for it, because
/// every user of the machine can read a command line.
const TOKEN: &str = "MESHSTORE_TOKEN";

#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// Addresses of nodes; one is enough to find the others. Or a connection string, such as
    /// meshstore://host1,host2/?read=stale&max_age=5s
    #[arg(
        long,
        global = true,
        env = "MESHSTORE_ENDPOINTS",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = DEFAULT_ENDPOINTS,
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub(crate) endpoints: Vec<String>,
    /// Print the result as one JSON value, and errors as JSON on standard error
    #[arg(long, global = true, help_heading = "Global options")]
    pub(crate) json: bool,
    /// From `--csv` or `--tsv`, which only commands that print lists have.
    #[arg(skip)]
    pub(crate) table: Option<TableFormat>,
    /// How fresh reads must be: linearizable, stale[:AGE] (at most AGE old; 5s if omitted), or at-least:REVISION
    /// [default: linearizable]
    #[arg(long, global = true, value_name = "MODE", value_parser = read_mode, help_heading = "Global options")]
    pub(crate) read: Option<ReadMode>,
    /// Deadline of each call with all its retries, such as 500ms or 2m; at most 5m [default: 10s]
    #[arg(
        long,
        global = true,
        value_name = "TIME",
        value_parser = duration,
        help_heading = "Global options"
    )]
    pub(crate) timeout: Option<Duration>,
    /// Refuse the write unless LOCK is held with this fencing token; see `meshstore lock --help`
    #[arg(long, global = true, value_name = "LOCK:TOKEN", value_parser = fence, help_heading = "Global options")]
    pub(crate) fence: Option<Fence>,
    // These fields have the prefix `tls_`, because subcommands have arguments with the id `key`.
    /// CA certificate of the cluster. Turns on TLS; without it connections use plain text
    #[arg(long = "ca", global = true, env = "MESHSTORE_CA", value_name = "FILE", help_heading = "Global options")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// SPIFFE ID that nodes must have, instead of a certificate for their host, such as spiffe://prod/meshstore/node/*; needs --ca
    #[arg(long, global = true, env = "MESHSTORE_SERVER_ID", value_name = "ID", help_heading = "Global options")]
    pub(crate) server_id: Option<String>,
    /// Certificate that identifies you; needs --key and --ca
    #[arg(long = "cert", global = true, env = "MESHSTORE_CERT", value_name = "FILE", help_heading = "Global options")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long = "key", global = true, env = "MESHSTORE_KEY", value_name = "FILE", help_heading = "Global options")]
    pub(crate) tls_key: Option<PathBuf>,
    /// File with the token that identifies you; needs --ca, unless it is from `etcd login`. Or set MESHSTORE_TOKEN to the token itself
    #[arg(long, global = true, env = "MESHSTORE_TOKEN_FILE", value_name = "FILE", help_heading = "Global options")]
    pub(crate) token_file: Option<PathBuf>,
    #[arg(skip)]
    ignores_token_variable: bool,
}

/// The environment variable that names the transaction if there is no flag.
pub(crate) const TRANSACTION: &str = "MESHSTORE_TRANSACTION";

/// Commands that may be part of a transaction.
#[derive(Args, Clone, Debug)]
pub(crate) struct Transactional<C: Subcommand> {
    #[command(flatten)]
    pub(crate) transaction_args: TransactionArgs,
    #[command(subcommand)]
    pub(crate) command: C,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct TransactionArgs {
    /// Run the command in this transaction; `meshstore kv begin` prints the ID
    #[arg(long, global = true, env = TRANSACTION, value_name = "ID", hide_env_values = true)]
    pub(crate) transaction: Option<String>,
}

impl Options {
    /// A client for the cluster and the identity that the flags name.
    pub(crate) fn client(&self) -> Result<Builder, Failure> {
        // clap has split a connection string at its commas, too.
        let mut builder = Builder::parse_endpoints(&self.endpoints.join(","))?;
        // Flags override the connection string.
        if let Some(timeout) = self.timeout {
            builder = builder.deadline(timeout);
        }
        if let Some(mode) = self.read {
            builder = builder.read_mode(mode);
        }
        let Some(ca) = &self.tls_ca else {
            if self.server_id.is_some() {
                return Err(Failure::usage("--server-id needs TLS: pass --ca, too"));
            }
            return match (&self.tls_cert, &self.tls_key, self.login_token()) {
                (None, None, Some(token)) => Ok(builder.token_file(self.token_source(token))),
                (None, None, None) if self.token_file.is_none() => Ok(builder),
                _ => Err(Failure::usage("--cert, --key and --token-file need TLS: pass --ca, too")),
            };
        };
        let mut tls = Tls::from_file(source("--ca", ca)?);
        if let Some(id) = &self.server_id {
            tls = tls.server_id(id);
        }
        match (&self.tls_cert, &self.tls_key) {
            (Some(cert), Some(key)) => tls = tls.identity_files(source("--cert", cert)?, source("--key", key)?),
            (None, None) => {}
            _ => return Err(Failure::usage("--cert and --key belong together: pass both")),
        }
        if let Some(token) = self.token()? {
            builder = builder.token_file(self.token_source(token));
        }
        Ok(builder.tls(tls))
    }

    /// Lets a certificate on the command line take precedence over a token from the environment, as every option does.
    /// If both were sent, a node would go by the token.
    pub(crate) fn prefer_typed_certificate(&mut self, matches: &ArgMatches) {
        let is_typed = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        if is_typed("tls_cert") && !is_typed("token_file") {
            self.token_file = None;
            self.ignores_token_variable = true;
        }
    }

    fn token_source(&self, token: String) -> CredentialSource {
        CredentialSource::preloaded(token, self.token_file.clone().filter(|path| !pipe::is_dash(path)))
    }

    /// The token, if it is from `meshstore etcd login`. No other token is sent without TLS.
    fn login_token(&self) -> Option<String> {
        self.token().ok()?.filter(|token| token.starts_with(LOGIN_TOKEN_PREFIX))
    }

    /// The token that identifies the user, if there is one.
    fn token(&self) -> Result<Option<String>, Failure> {
        let Some(path) = &self.token_file else {
            return Ok(std::env::var(TOKEN).ok().filter(|_| !self.ignores_token_variable));
        };
        let text = text_file::text(file("--token-file", path)?);
        text.map(Some).map_err(|reason| Failure::usage(format!("--token-file: {}: {reason}", path.display())))
    }
}

/// Loads a certificate or key file as a source that the client reloads when the file changes.
fn source(flag: &str, path: &Path) -> Result<CredentialSource, Failure> {
    Ok(CredentialSource::preloaded(file(flag, path)?, (!pipe::is_dash(path)).then(|| path.into())))
}

/// The content of a file with certificates, a key or a token; `-` is standard input. It is cached, since it may be a pipe.
pub(crate) fn file(flag: &str, path: &Path) -> Result<Vec<u8>, Failure> {
    static CACHE: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());
    if pipe::is_dash(path) {
        return pipe::settings();
    }
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(content) = cache.get(path) {
        return Ok(content.clone());
    }
    let content = std::fs::File::open(path)
        .and_then(settings_file::read)
        .map_err(|error| Failure::usage(format!("{flag}: cannot read {}: {error}", path.display())))?;
    cache.insert(path.into(), content.clone());
    Ok(content)
}

/// Parses a duration: `10s`, `500ms`, `2m`, `1h`, `30d`, `2w`, or `0` without a unit.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let zero = (text == "0").then_some(Duration::ZERO);
    zero.or_else(|| connection_string::parse_duration(text))
        .ok_or_else(|| "write a time like 500ms, 10s, 2m, 1h or 30d".to_owned())
}

/// Parses a date, or a duration before now. Returns milliseconds since 1970.
pub(crate) fn point_in_time(text: &str) -> Result<u64, &'static str> {
    if let Ok(ago) = duration(text) {
        return Ok(RealClock.wall_ms().saturating_sub(millis(ago)));
    }
    let timestamp =
        if text.len() == "2026-12-18".len() { format!("{text}T00:00:00Z") } else { text.replacen(' ', "T", 1) };
    let parse_ms = |text: &str| {
        let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
        u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
    };
    let with_time_zone = parse_ms(&format!("{timestamp}Z")).or_else(|| parse_ms(&format!("{timestamp}:00Z")));
    parse_ms(&timestamp).ok_or(match with_time_zone {
        Some(_) => "the time zone is missing: append Z for UTC, like 2026-12-18T12:00:00Z, or an offset like +01:00",
        None => "write a time like 2026-12-18T12:00:00Z or 2026-12-18, or how long ago, like 1h or 30d",
    })
}

/// Parses a fence given as `LOCK:TOKEN`.
fn fence(text: &str) -> Result<Fence, String> {
    let parsed = text.rsplit_once(':').and_then(|(lock, token)| Some((lock, token.parse().ok()?)));
    match parsed {
        Some((lock, token)) if !lock.is_empty() && token > 0 => Ok(Fence { lock: lock.into(), token }),
        _ => Err("write the name of a lock and a token, like deploy:42".into()),
    }
}

/// Parses a read mode: `linearizable`, `stale`, `stale:5s` or `at-least:42`.
pub(crate) fn read_mode(text: &str) -> Result<ReadMode, String> {
    match text.split_once(':') {
        None if text == "linearizable" => Ok(ReadMode::Linearizable),
        None if text == "stale" => Ok(ReadMode::Stale(Duration::from_secs(5))),
        Some(("stale", age)) => duration(age).map(ReadMode::Stale),
        Some(("at-least", revision)) => revision
            .parse()
            .map(ReadMode::AtLeast)
            .map_err(|_| "the revision in at-least:REVISION must be a number".into()),
        _ => Err("must be linearizable, stale, stale:AGE (like stale:5s) or at-least:REVISION".into()),
    }
}

/// The lease to which a write is attached.
#[derive(Args, Clone, Debug)]
pub(crate) struct LeaseArgs {
    /// Delete what is written when this lease ends. Without --lease it stays, even if it was attached to a lease before
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) lease: Option<u64>,
}

impl LeaseArgs {
    /// The client for a command whose writes are attached to the lease.
    pub(crate) fn writer(&self, session: &Session) -> Result<Client, Failure> {
        Ok(session.writer()?.with_lease(self.lease.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_in_time_is_a_date_or_a_duration_ago() {
        assert_eq!(point_in_time("1970-01-02"), Ok(86_400_000));
        assert_eq!(point_in_time("1970-01-01T00:00:01.5Z"), Ok(1_500));
        assert_eq!(point_in_time("1970-01-01 00:00:01Z"), Ok(1_000));
        assert_eq!(point_in_time("1970-01-01T01:00:00+01:00"), Ok(0));
        assert!(point_in_time("1h").unwrap() > point_in_time("30d").unwrap());
        for invalid in ["", "yesterday", "1969-12-31", "2026-13-01", "12:00"] {
            assert!(point_in_time(invalid).is_err(), "{invalid}");
        }
        for local in ["2026-12-18T12:00:00", "2026-12-18 12:00", "2026-12-18T12:00:00.123456"] {
            assert!(point_in_time(local).unwrap_err().contains("zone is missing"), "{local}");
        }
    }

    #[test]
    fn durations_and_read_modes_are_parsed_or_rejected() {
        for (text, ms) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("2m", 120_000),
            ("1h", 3_600_000),
            ("30d", 2_592_000_000),
            ("2w", 1_209_600_000),
            ("0s", 0),
            ("0", 0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)));
        }
        for invalid in ["", "10", "s", "-1s", "1.5s", "10 s", "1y", "99999999999999999999s", "9999999999999999999h"] {
            assert!(duration(invalid).is_err(), "{invalid}");
        }
        assert_eq!(read_mode("linearizable"), Ok(ReadMode::Linearizable));
        assert_eq!(read_mode("stale"), Ok(ReadMode::Stale(Duration::from_secs(5))));
        assert_eq!(read_mode("stale:200ms"), Ok(ReadMode::Stale(Duration::from_millis(200))));
        assert_eq!(read_mode("at-least:42"), Ok(ReadMode::AtLeast(42)));
        assert_eq!(fence("a:b:7"), Ok(Fence { lock: "a:b".into(), token: 7 }));
        for invalid in ["", "a", "a:", ":7", "a:0", "a:-1", "a:x", "7"] {
            assert!(fence(invalid).is_err(), "{invalid}");
        }
        for invalid in ["", "fresh", "stale:", "stale:5", "at-least", "at-least:x", "linearizable:1"] {
            assert!(read_mode(invalid).is_err(), "{invalid}");
        }
    }
}
