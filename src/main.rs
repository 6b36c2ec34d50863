//! The `meshstore` command.

/// A write allocates and frees about forty small records on several threads. With glibc's allocator that takes a quarter of the
/// time of the threads that apply entries. mimalloc holds more memory in return. jemalloc is as fast, but needs `make` to build.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    meshstore_cli::main()
}
