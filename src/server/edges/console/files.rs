//! The files of the page, which are part of the binary.
//!
//! `npm run build` in `console/` generates the script, the styles and the licences. They are committed, so that `cargo build`
//! needs no Node.js; `console/check` fails if they do not match their sources.

use std::{io::Read as _, sync::OnceLock};

use axum::response::{IntoResponse as _, Response};
use flate2::{Compression, read::GzEncoder};
use http::{
    HeaderMap, StatusCode,
    header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::execution::blocking;

use crate::protocol::list_header;

struct File {
    path: &'static str,
    content_type: &'static str,
    content: &'static [u8],
    /// Computed on the first request.
    compressed: OnceLock<Option<Vec<u8>>>,
}

static FILES: [File; 5] = [
    file("/", "text/html; charset=utf-8", include_bytes!("page/index.html")),
    file("/console/app.js", "text/javascript; charset=utf-8", include_bytes!("page/app.js")),
    file("/console/app.css", "text/css; charset=utf-8", include_bytes!("page/app.css")),
    file("/console/icon.svg", "image/svg+xml", include_bytes!("page/icon.svg")),
    file("/console/licenses.txt", "text/plain; charset=utf-8", include_bytes!("page/licenses.txt")),
];

const fn file(path: &'static str, content_type: &'static str, content: &'static [u8]) -> File {
    File { path, content_type, content, compressed: OnceLock::new() }
}

/// The response to a `GET` with these headers.
pub(super) fn handle(path: &str, request: &HeaderMap) -> Response {
    let Some(file) = FILES.iter().find(|file| file.path == path) else {
        let known = "not found; this address serves the console at /, and /livez, /readyz and /metrics\n";
        return (StatusCode::NOT_FOUND, known).into_response();
    };
    let tag = format!("W/\"{:016x}\"", xxh3_64(file.content));
    let headers =
        [(CONTENT_TYPE, file.content_type), (ETAG, &tag), (CACHE_CONTROL, "no-cache"), (VARY, "accept-encoding")];
    let lists = |name, item: &str| {
        list_header(request, name).is_some_and(|list| list.split(',').any(|listed| listed.trim() == item))
    };
    if lists(IF_NONE_MATCH, &tag) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    match lists(ACCEPT_ENCODING, "gzip").then(|| file.compressed()).flatten() {
        Some(compressed) => (headers, [(CONTENT_ENCODING, "gzip")], compressed).into_response(),
        None => (headers, file.content).into_response(),
    }
}

impl File {
    fn compressed(&self) -> Option<&[u8]> {
        let compress = || {
            let mut compressed = Vec::new();
            GzEncoder::new(self.content, Compression::default()).read_to_end(&mut compressed).ok()?;
            Some(compressed)
        };
        blocking(|| self.compressed.get_or_init(compress)).as_deref()
    }
}
