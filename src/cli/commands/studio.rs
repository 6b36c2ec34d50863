//! `meshstore studio`: opens the web console in a browser.

use std::{
    env,
    process::{Command, Stdio},
};

use clap::Args;
use serde_json::json;

use crate::{failure::Failure, session::Session};

#[derive(Args, Debug)]
#[command(
    after_help = "Every node serves the console at its HTTP address. The command prints the address of a reachable one, and opens it with the program in BROWSER, or else with your default browser.\n\nExamples:\n  meshstore studio\n  meshstore studio --no-open --endpoints 10.0.0.1:7401"
)]
pub(crate) struct Studio {
    /// Only print the address
    #[arg(long)]
    no_open: bool,
}

impl Studio {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if session.options.read.is_some() {
            return Err(Failure::usage("--read does not apply: the console chooses how it reads"));
        }
        let responses = session.reader()?.cluster().status_of_all(false).await;
        let mut urls = responses.iter().filter_map(|(_, response)| Some(response.as_ref().ok()?.console_url.as_str()));
        // Only web URLs: with any other text from a node, the opener could run a program or open a local file.
        let Some(url) = urls.find(|url| url.starts_with("http://") || url.starts_with("https://")) else {
            let statuses: Result<Vec<_>, _> = responses.into_iter().map(|(_, response)| response).collect();
            statuses?;
            return Err(Failure::Failed("no node serves the console; a node's HTTP address says why".into()));
        };
        session.out.print(&json!({ "url": url }), || url.to_owned())?;
        if self.no_open {
            return Ok(());
        }
        let default_opener = meshstore_platform::os::URL_OPENER;
        let opener = env::var_os("BROWSER").filter(|name| !name.is_empty()).unwrap_or_else(|| default_opener.into());
        let mut open = Command::new(&opener);
        if let Err(error) = open.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
            session.out.note(&format!("cannot start {}: {error}; open the address in a browser", opener.display()));
        }
        Ok(())
    }
}
