//! libfaketime, which changes the clocks of a process into which it is preloaded.

use std::path::Path;

/// The path of the library, if it is installed. This variant is for one thread at a time; the other makes two system calls whenever a
/// clock is read.
pub fn library() -> Option<&'static str> {
    let paths = [
        "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1",
        "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1",
        "/usr/lib64/faketime/libfaketime.so.1",
        "/usr/lib/faketime/libfaketime.so.1",
    ];
    paths.into_iter().find(|path| Path::new(path).exists())
}
