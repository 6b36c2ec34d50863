//! Free addresses for nodes under test, and their lines in `cluster.toml`.

use meshstore_dev::Port;

/// A free port, which is this process's until it ends.
fn free_port() -> u16 {
    Box::leak(Box::new(Port::free().unwrap())).number()
}

/// The addresses of a node for clients, for peers and for HTTP.
pub fn addresses() -> [String; 3] {
    [(); 3].map(|()| format!("127.0.0.1:{}", free_port()))
}

/// The entry of a node in `cluster.toml`.
pub fn listed(id: u64, [client, peer, http]: [&str; 3]) -> String {
    format!("[[node]]\nid = {id}\nclient = \"{client}\"\npeer = \"{peer}\"\nhttp = \"{http}\"\n")
}
