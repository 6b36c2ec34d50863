//! An S3-compatible object store in the test's process, which keeps the objects in a directory. Like some real ones, it does not
//! support `DeleteObjects`.

use std::{fs, path::PathBuf};

use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use s3s::{
    S3Result,
    access::{S3Access, S3AccessContext},
    auth::SimpleAuth,
    s3_error,
    service::S3ServiceBuilder,
};
use s3s_fs::FileSystem;
use tempfile::TempDir;
use tokio::{net::TcpListener, task::JoinHandle};

const KEY: &str = "test-key";
const SECRET: &str = "test-secret";

/// Access rules: authenticated callers can make all calls but `DeleteObjects`.
struct AccessRules;

#[tonic::async_trait]
impl S3Access for AccessRules {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        match request.credentials() {
            None => Err(s3_error!(AccessDenied)),
            Some(_) if request.s3_op().name() == "DeleteObjects" => Err(s3_error!(NotImplemented)),
            Some(_) => Ok(()),
        }
    }
}

/// A store with the bucket `backups`. The server stops when this is dropped.
pub struct Bucket {
    pub endpoint: String,
    directory: TempDir,
    server: JoinHandle<()>,
}

impl Bucket {
    pub async fn start() -> Self {
        let directory = TempDir::new().unwrap();
        fs::create_dir(directory.path().join("backups")).unwrap();
        let mut service = S3ServiceBuilder::new(FileSystem::new(directory.path()).unwrap());
        service.set_auth(SimpleAuth::from_single(KEY, SECRET));
        service.set_access(AccessRules);
        let service = service.build();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                let service = service.clone();
                let serving = async move {
                    let server = Builder::new(TokioExecutor::new());
                    // Clients may close their connections at any time.
                    let _ = server.serve_connection(TokioIo::new(socket), service).await;
                };
                tokio::spawn(serving);
            }
        });
        Self { endpoint, directory, server }
    }

    /// The URL of a backup location, as the CLI accepts it.
    pub fn location(&self, prefix: &str) -> String {
        format!("s3://backups/{prefix}?endpoint={}", self.endpoint)
    }

    /// Environment variables with valid credentials.
    pub fn credentials() -> [(&'static str, &'static str); 2] {
        [("AWS_ACCESS_KEY_ID", KEY), ("AWS_SECRET_ACCESS_KEY", SECRET)]
    }

    /// The path of the file that stores an object.
    pub fn object(&self, name: &str) -> PathBuf {
        self.directory.path().join("backups").join(name)
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        self.server.abort();
    }
}
