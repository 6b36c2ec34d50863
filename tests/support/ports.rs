//! Free addresses for nodes under test, and their lines in `cluster.toml`.

use std::{
    fs::{
        File, {self},
    },
    net::TcpListener,
    sync::{
        Mutex,
        atomic::{AtomicU16, Ordering},
    },
};

/// A free port. It lies below the range from which the kernel takes ports for outgoing connections, so no connection can take it
/// before a node listens there, or while the node restarts. Nor can another test process: a locked file stands for the port until
/// this process ends. Each process starts its search elsewhere.
fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    static TAKEN: Mutex<Vec<File>> = Mutex::new(Vec::new());
    let claims = crate::profile_directory().with_file_name("tmp").join("ports");
    fs::create_dir_all(&claims).unwrap();
    let range = u16::try_from(std::process::id() % 180).unwrap() * 100;
    loop {
        let port = 12_000 + range + NEXT.fetch_add(1, Ordering::Relaxed) % 2_000;
        let claim = File::create(claims.join(port.to_string())).unwrap();
        if claim.try_lock().is_ok() && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            TAKEN.lock().unwrap().push(claim);
            return port;
        }
    }
}

/// The addresses of a node for clients, for peers and for HTTP.
pub fn addresses() -> [String; 3] {
    [(); 3].map(|()| format!("127.0.0.1:{}", free_port()))
}

/// The entry of a node in `cluster.toml`.
pub fn listed(id: u64, [client, peer, http]: [&str; 3]) -> String {
    format!("[[node]]\nid = {id}\nclient = \"{client}\"\npeer = \"{peer}\"\nhttp = \"{http}\"\n")
}
