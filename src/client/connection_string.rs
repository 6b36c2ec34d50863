//! Connection strings: a client's settings in one line, for an environment variable or a configuration file.

use std::{collections::BTreeMap, time::Duration};

use meshstore_api::{Error, Result, model::ReadMode};

use crate::Builder;

/// The prefix of a connection string.
pub const SCHEME: &str = "meshstore://";
/// The port on which nodes listen for clients by default.
pub const PORT: u16 = 7401;

/// The addresses of a local cluster, for users who name none.
pub const DEFAULT_ENDPOINTS: &str = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403";

/// The default for `max_age`.
const DEFAULT_MAX_AGE: Duration = Duration::from_secs(5);

impl Builder {
    /// Parses a connection string, such as `meshstore://10.0.0.1,10.0.0.2:7402/?read=stale&max_age=5s`.
    ///
    /// The form is `meshstore://HOST[:PORT][,HOST[:PORT]...][/][?PARAMETER=VALUE[&...]]`, and the default port 7401. Parameters:
    /// `read` (`linearizable`, `stale`, `at_least`), `max_age` (with `read=stale`), `revision` (with `read=at_least`), `deadline`,
    /// `session_ttl`, `connections`, and `exactly_once`, `streaming` (`true`, `false`). Times are written like `500ms`, `5s`,
    /// `2m`, `1h`. Parameters that are unknown, given twice or contradict each other are refused.
    ///
    /// ```
    /// use meshstore::client::Builder;
    ///
    /// assert!(Builder::parse("meshstore://node-1,node-2:7402/?read=stale&max_age=5s&deadline=2s").is_ok());
    /// assert!(Builder::parse("meshstore://node-1/?raed=stale").is_err());
    /// ```
    ///
    /// Errors: `InvalidArgument`, which names the parameter.
    pub fn parse(text: &str) -> Result<Self> {
        let rest = text.strip_prefix(SCHEME).ok_or_else(|| {
            Error::invalid(
                "connection string",
                text,
                format!("must begin with {SCHEME}, like {SCHEME}host1,host2/?read=stale"),
            )
        })?;
        let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
        let hosts = authority.strip_suffix('/').unwrap_or(authority);
        let endpoints = hosts.split(',').map(with_default_port).collect::<Result<Vec<_>>>()?;
        let mut parameters = Parameters::parse(query)?;
        let mut builder = Self::default().endpoints(endpoints);
        if let Some(mode) = parameters.read_mode()? {
            builder = builder.read_mode(mode);
        }
        if let Some(deadline) = parameters.take_duration("deadline")? {
            builder = builder.deadline(deadline);
        }
        if let Some(ttl) = parameters.take_duration("session_ttl")? {
            builder = builder.session_ttl(ttl);
        }
        if let Some(exactly_once) = parameters.take("exactly_once", "must be true or false")? {
            builder = builder.exactly_once(exactly_once);
        }
        if let Some(connections) = parameters.take("connections", "must be a number")? {
            builder = builder.connections(connections);
        }
        if let Some(streaming) = parameters.take("streaming", "must be true or false")? {
            builder = builder.streaming(streaming);
        }
        match parameters.0.pop_first() {
            None => Ok(builder),
            Some((name, _)) => Err(unknown_parameter(name)),
        }
    }

    /// Parses a list of endpoints with commas between them, or a [connection string](Self::parse).
    ///
    /// Errors: as for [`parse`](Self::parse).
    pub fn parse_endpoints(text: &str) -> Result<Self> {
        match text.starts_with(SCHEME) {
            true => Self::parse(text),
            false => Ok(Self::default().endpoints(text.split(',').map(str::trim))),
        }
    }
}

/// The parameters that have not been read yet. Any that remain are unknown.
struct Parameters<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Parameters<'a> {
    fn parse(query: &'a str) -> Result<Self> {
        let mut parameters = BTreeMap::new();
        for part in query.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part
                .split_once('=')
                .ok_or_else(|| Error::invalid("connection string", part, "write each parameter as NAME=VALUE"))?;
            if parameters.insert(name, value).is_some() {
                return Err(invalid_parameter(name, value, "must be given only once"));
            }
        }
        Ok(Self(parameters))
    }

    fn read_mode(&mut self) -> Result<Option<ReadMode>> {
        let read = self.0.remove("read");
        let max_age = self.take_duration("max_age")?;
        let revision = self.take::<u64>("revision", "must be a number")?;
        if max_age.is_some() && read != Some("stale") {
            return Err(invalid_parameter("max_age", "", "can only be used with read=stale"));
        }
        if revision.is_some() && read != Some("at_least") {
            return Err(invalid_parameter("revision", "", "can only be used with read=at_least"));
        }
        match read {
            None => Ok(None),
            Some("linearizable") => Ok(Some(ReadMode::Linearizable)),
            Some("stale") => Ok(Some(ReadMode::Stale(max_age.unwrap_or(DEFAULT_MAX_AGE)))),
            Some("at_least") => match revision {
                Some(revision) => Ok(Some(ReadMode::AtLeast(revision))),
                None => Err(invalid_parameter("read", "at_least", "also needs revision=REVISION")),
            },
            Some(other) => Err(invalid_parameter("read", other, "must be linearizable, stale or at_least")),
        }
    }

    fn take_duration(&mut self, name: &str) -> Result<Option<Duration>> {
        let Some(text) = self.0.remove(name) else { return Ok(None) };
        parse_duration(text)
            .map(Some)
            .ok_or_else(|| invalid_parameter(name, text, "must be a time like 500ms, 5s, 2m, 1h or 30d"))
    }

    fn take<T: std::str::FromStr>(&mut self, name: &str, rule: &str) -> Result<Option<T>> {
        let Some(text) = self.0.remove(name) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| invalid_parameter(name, text, rule))
    }
}

/// Parses a duration like `10s`, `500ms`, `2m`, `1h`, `30d` or `2w`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let unit_at = text.find(|char: char| !char.is_ascii_digit())?;
    let (number, unit) = text.split_at_checked(unit_at)?;
    let ms_per_unit = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        "w" => 604_800_000,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(ms_per_unit).map(Duration::from_millis)
}

/// `host:port`, with the default port if the host has none. An IPv6 address must be in brackets.
fn with_default_port(host: &str) -> Result<String> {
    if host.is_empty() {
        return Err(Error::invalid("connection string", "", "must not contain an empty host"));
    }
    let after_address = host.rsplit_once(']').map_or(host, |(_, rest)| rest);
    Ok(if after_address.contains(':') { host.to_owned() } else { format!("{host}:{PORT}") })
}

fn invalid_parameter(name: &str, value: &str, rule: &str) -> Error {
    Error::invalid(format!("connection parameter {name}"), value, rule)
}

fn unknown_parameter(name: &str) -> Error {
    let rule = "is unknown; the parameters are read, max_age, revision, deadline, session_ttl, exactly_once, \
                 connections, streaming";
    invalid_parameter(name, "", rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_text(text: &str) -> String {
        Builder::parse(text).map(drop).unwrap_err().to_string()
    }

    #[test]
    fn a_host_without_a_port_gets_the_default() {
        assert_eq!(with_default_port("node-1").unwrap(), "node-1:7401");
        assert_eq!(with_default_port("node-1:7402").unwrap(), "node-1:7402");
        assert_eq!(with_default_port("[::1]").unwrap(), "[::1]:7401");
        assert_eq!(with_default_port("[::1]:7402").unwrap(), "[::1]:7402");
        for text in ["meshstore://a", "meshstore://a/", "meshstore://a,b:1/?", "meshstore://a?read=linearizable"] {
            assert!(Builder::parse(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn errors_name_the_invalid_part() {
        for (text, part) in [
            ("postgres://a/", "must begin with meshstore://"),
            ("meshstore:///", "empty host"),
            ("meshstore://a,,b/", "empty host"),
            ("meshstore://a/?raed=stale", "raed"),
            ("meshstore://a/?read=fresh", "linearizable, stale or at_least"),
            ("meshstore://a/?read=at_least", "revision=REVISION"),
            ("meshstore://a/?max_age=5s", "can only be used with read=stale"),
            ("meshstore://a/?read=stale&revision=5", "can only be used with read=at_least"),
            ("meshstore://a/?read=stale&max_age=5", "a time like"),
            ("meshstore://a/?deadline", "NAME=VALUE"),
            ("meshstore://a/?deadline=1s&deadline=2s", "only once"),
            ("meshstore://a/?exactly_once=yes", "true or false"),
            ("meshstore://a/?connections=-1", "must be a number"),
        ] {
            assert!(error_text(text).contains(part), "{text}: {}", error_text(text));
        }
    }
}
