//! A client's settings from the environment variables that the CLI and the other languages read, too.

use std::env::{self, VarError};

use meshstore_api::{Error, Result};

use crate::{Builder, Tls, connection_string::DEFAULT_ENDPOINTS};

impl Builder {
    /// Reads the settings from the environment. An empty variable counts as unset.
    ///
    /// | Variable | Meaning |
    /// |---|---|
    /// | `MESHSTORE_ENDPOINTS` | `HOST:PORT,...`, or a [connection string](Self::parse). Default: ports 7401 to 7403 of 127.0.0.1 |
    /// | `MESHSTORE_CA` | The file with the cluster's CA certificate. Turns on TLS |
    /// | `MESHSTORE_CERT`, `MESHSTORE_KEY` | The files with the client's certificate and key |
    /// | `MESHSTORE_SERVER_ID` | See [`Tls::server_id`] |
    /// | `MESHSTORE_TOKEN_FILE`, or else `MESHSTORE_TOKEN` | The file with the client's token, or the token itself |
    ///
    /// ```no_run
    /// # async fn example() -> meshstore::Result<()> {
    /// let client = meshstore::client::Builder::from_env()?.connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Errors: `InvalidArgument` if a variable is malformed, or is set without another one that it needs.
    pub fn from_env() -> Result<Self> {
        Self::from_variables(|name| match env::var(name) {
            Ok(value) => Ok(Some(value).filter(|value| !value.is_empty())),
            Err(VarError::NotPresent) => Ok(None),
            Err(VarError::NotUnicode(_)) => Err(Error::invalid(name, "", "must be UTF-8")),
        })
    }

    fn from_variables(variable: impl Fn(&str) -> Result<Option<String>>) -> Result<Self> {
        let mut builder =
            Self::parse_endpoints(variable("MESHSTORE_ENDPOINTS")?.as_deref().unwrap_or(DEFAULT_ENDPOINTS))?;
        if let Some(tls) = tls(&variable)? {
            builder = builder.tls(tls);
        }
        Ok(match (variable("MESHSTORE_TOKEN_FILE")?, variable("MESHSTORE_TOKEN")?) {
            (Some(file), _) => builder.token_file(file),
            (None, Some(token)) => builder.token(token),
            (None, None) => builder,
        })
    }
}

fn tls(variable: &impl Fn(&str) -> Result<Option<String>>) -> Result<Option<Tls>> {
    let missing = |name: &str, others: &str| Error::invalid(name, "", format!("must be set together with {others}"));
    let identity = match (variable("MESHSTORE_CERT")?, variable("MESHSTORE_KEY")?) {
        (Some(_), None) => return Err(missing("MESHSTORE_KEY", "MESHSTORE_CERT")),
        (None, Some(_)) => return Err(missing("MESHSTORE_CERT", "MESHSTORE_KEY")),
        (cert, key) => cert.zip(key),
    };
    let server_id = variable("MESHSTORE_SERVER_ID")?;
    let Some(ca) = variable("MESHSTORE_CA")? else {
        if identity.is_some() || server_id.is_some() {
            return Err(missing("MESHSTORE_CA", "MESHSTORE_CERT or MESHSTORE_SERVER_ID, which need TLS"));
        }
        return Ok(None);
    };
    let mut tls = Tls::from_file(ca);
    if let Some((cert, key)) = identity {
        tls = tls.identity_files(cert, key);
    }
    if let Some(id) = server_id {
        tls = tls.server_id(id);
    }
    Ok(Some(tls))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn set<'a>(variables: &'a [(&str, &str)]) -> impl Fn(&str) -> Result<Option<String>> + 'a {
        |name| Ok(variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into()))
    }

    #[tokio::test]
    async fn endpoints_are_a_list_or_a_connection_string() {
        let client = |endpoints| Builder::from_variables(set(&[("MESHSTORE_ENDPOINTS", endpoints)]))?.connect_lazy();
        assert_eq!(client("a:1, b:2").unwrap().shared.endpoints.all().len(), 2);
        assert_eq!(client("meshstore://a/?deadline=2s").unwrap().deadline, Duration::from_secs(2));
    }

    #[test]
    fn each_variable_sets_its_part_of_tls() {
        let variables = [
            ("MESHSTORE_CA", "ca"),
            ("MESHSTORE_CERT", "cert"),
            ("MESHSTORE_KEY", "key"),
            ("MESHSTORE_SERVER_ID", "id"),
        ];
        let expected = Tls::from_file("ca").identity_files("cert", "key").server_id("id");
        assert!(tls(&set(&variables)).unwrap() == Some(expected));
        assert!(tls(&set(&[])).unwrap().is_none());
    }

    #[tokio::test]
    async fn incomplete_credentials_are_refused() {
        let cases: [(&[(&str, &str)], &str); 5] = [
            (&[("MESHSTORE_CA", "ca"), ("MESHSTORE_CERT", "cert")], "MESHSTORE_KEY"),
            (&[("MESHSTORE_CA", "ca"), ("MESHSTORE_KEY", "key")], "MESHSTORE_CERT"),
            (&[("MESHSTORE_CERT", "cert"), ("MESHSTORE_KEY", "key")], "MESHSTORE_CA"),
            (&[("MESHSTORE_SERVER_ID", "id")], "MESHSTORE_CA"),
            (&[("MESHSTORE_TOKEN", "secret")], "token"),
        ];
        for (variables, expected) in cases {
            let refused = Builder::from_variables(set(variables)).and_then(Builder::connect_lazy);
            assert!(matches!(&refused, Err(Error::InvalidArgument { field, .. }) if field == expected), "{refused:?}");
        }
    }
}
