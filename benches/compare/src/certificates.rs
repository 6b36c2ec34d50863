//! The certificates of a benchmark with mutual TLS. meshstore's CLI generates them, including those for etcd.

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

/// The principal of the clients. Unlike the administrator, it has its permissions checked.
pub const SERVICE: &str = "bench";

/// A directory with a CA, and certificates for three nodes on this machine, the administrator and the clients.
pub struct Certificates(PathBuf);

/// A client's TLS files, in PEM.
pub struct ClientFiles {
    pub ca: Vec<u8>,
    pub cert: Vec<u8>,
    pub key: Vec<u8>,
}

impl Certificates {
    pub fn create(meshstore: &Path, home: &Path) -> Result<Self> {
        let directory = home.join("tls");
        let nodes = (1..=3).map(|id| format!("--node={id}=127.0.0.1"));
        run(Command::new(meshstore).args(["security", "init"]).arg(&directory).args(nodes))?;
        run(Command::new(meshstore).args(["security", "cert"]).arg(&directory).args(["--service", SERVICE]))?;
        Ok(Self(directory))
    }

    pub fn file(&self, name: impl AsRef<OsStr>) -> PathBuf {
        self.0.join(name.as_ref())
    }

    pub fn of_clients(&self) -> Result<ClientFiles> {
        let read = |name: String| fs::read(self.file(&name)).with_context(|| format!("cannot read {name}"));
        Ok(ClientFiles {
            ca: read("ca.crt".into())?,
            cert: read(format!("service-{SERVICE}.crt"))?,
            key: read(format!("service-{SERVICE}.key"))?,
        })
    }

    /// Grants the clients of a meshstore cluster permission to write everything and to trigger flushes.
    pub fn grant_clients(&self, meshstore: &Path, endpoints: &[String]) -> Result<()> {
        for grant in [["role", "writer"], ["admin", "cluster"]] {
            let mut command = Command::new(meshstore);
            for (flag, name) in [("--ca", "ca.crt"), ("--cert", "admin.crt"), ("--key", "admin.key")] {
                command.arg(flag).arg(self.file(name));
            }
            command.args(["--endpoints", &endpoints.join(","), "policy", "grant", &format!("service/{SERVICE}")]);
            run(command.args(grant))?;
        }
        Ok(())
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} has failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
