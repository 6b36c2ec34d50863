//! Free addresses for nodes under test, and their lines in `cluster.toml`.

use std::cell::RefCell;

use meshstore_dev::Port;

thread_local! {
    /// Each claim is an open socket. A test has a thread of its own, so its claims end with it.
    static CLAIMS: RefCell<Vec<Port>> = const { RefCell::new(Vec::new()) };
}

/// A free port, which belongs to the calling test.
fn free_port() -> u16 {
    let port = Port::free().unwrap();
    let number = port.number();
    CLAIMS.with_borrow_mut(|claims| claims.push(port));
    number
}

/// The addresses of a node for clients, for peers and for HTTP.
pub fn addresses() -> [String; 3] {
    [(); 3].map(|()| format!("127.0.0.1:{}", free_port()))
}

/// The entry of a node in `cluster.toml`.
pub fn listed(id: u64, [client, peer, http]: [&str; 3]) -> String {
    format!("[[node]]\nid = {id}\nclient = \"{client}\"\npeer = \"{peer}\"\nhttp = \"{http}\"\n")
}
