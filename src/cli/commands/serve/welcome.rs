//! What a node without a configuration file prints when it is ready: commands to try, with the node's addresses.

use std::fmt::Write as _;

use meshstore_platform::config::Config;

use meshstore_client::connection_string::DEFAULT_ENDPOINTS;

/// The welcome message for a node whose cluster has `members` members.
pub(super) fn text(config: &Config, members: usize) -> String {
    let node = &config.node;
    let data = config.data_dir.display();
    let client = node.client.to_string();
    let is_default = DEFAULT_ENDPOINTS.split(',').any(|default| default == client);
    let endpoints = if is_default { String::new() } else { format!("  export MESHSTORE_ENDPOINTS={client}\n") };
    let mut text = format!(
        "\nNode {} is ready at {client}, with its data in {data}. Try:\n{endpoints}  meshstore state put greeting hello\n  \
         meshstore state get greeting\n  meshstore status\n",
        node.id
    );
    if let Some(url) = config.console_url(node) {
        let _ = writeln!(text, "\nThe console: {url}");
    }
    if members == 1 && node.peer.is_loopback() {
        let join = |id| format!("  meshstore serve --node {id} --join {}\n", node.peer);
        let _ = write!(text, "\nIt runs alone. To grow it to three nodes:\n{}{}", join(node.id + 1), join(node.id + 2));
    }
    text
}
