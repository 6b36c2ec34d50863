//! Replaces `embedded.rs` on Windows, and without the feature `embedded`: no store can be opened in this process.

use std::path::PathBuf;

use bytes::Bytes;
use meshstore_api::{Error, Result};

use crate::open::EmbeddedKind;

#[derive(Clone)]
pub(crate) enum EmbeddedStore {}

impl EmbeddedStore {
    pub(crate) async fn open(_kind: EmbeddedKind, _path: PathBuf, _capacity: Option<u32>) -> Result<Self> {
        let requirement =
            if cfg!(unix) { "a native module built with the feature `embedded`" } else { "Linux or macOS" };
        Err(Error::Refused(format!("the backends memory, file and sqlite need {requirement}; use the backend cluster")))
    }

    pub(crate) async fn call(&self, _path: &str, _request: Bytes, _transaction: Option<&str>) -> Result<Vec<u8>> {
        match *self {}
    }

    pub(crate) async fn close(self) -> Result<()> {
        match self {}
    }
}
