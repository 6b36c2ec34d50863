//! Programs of the releases, which must keep compiling, and the rules for what `meshstore` exports.
//!
//! The programs name every released path, and every variant and field of the released types. They do not check signatures or the
//! types of fields. Never edit one to make it compile: see "Released names" in `ARCHITECTURE.md`.

mod behaviour;
mod exports;
mod services;

#[rustfmt::skip]
#[path = "."]
mod programs {
    #[path = "221b1da_paths.rs"]
    mod first_paths;
    #[path = "2c66961_mock_server.rs"]
    mod mock_server;
    mod a2701bd_paths;
    mod a2701bd_shapes;
    mod more_paths;
    mod more_shapes;
    mod added;
}
