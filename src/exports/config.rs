//! The configuration of a node: `cluster.toml`, environment variables and flags, read into one validated [`Config`].
//!
//! The file describes the whole [`Cluster`], so every node gets the same one. Flags override environment variables, which override
//! the file. [`Config::load`] and [`Config::parse`] report every mistake before a directory or socket is touched.

pub use meshstore_platform::config::{
    Address, Backup, ClaimRule, Cluster, Config, Console, Encryption, Engine, Etcd, Flags, Invalid, JwtIssuer,
    KeySource, Limits, Log, Mapping, MasterKeySource, Node, Oidc, Raft, Storage, Tls, TrustDomain,
};
