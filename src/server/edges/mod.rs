//! The edges: each turns one protocol into gRPC calls, and sends them through the [middleware](crate::door).
//!
//! [`listener`] accepts connections. At the client address [`etcd`] takes the calls of etcd's clients, [`web`] translates Connect
//! and gRPC-Web, [`multiplex`] unpacks many calls from one stream, and [`grpc`] adds gRPC's standard services. At the HTTP
//! address [`http`] serves probes and metrics, and passes all else to the [`console`]. Until a new node has found
//! its cluster, [`waiting`] has the client address.
//!
//! An edge grants nothing: it calls with the credentials of its client, and reserves what it converts from the node's memory budget.

pub(crate) mod console;
pub mod etcd;
pub mod grpc;
pub mod http;
pub mod listener;
pub mod multiplex;
pub(crate) mod waiting;
pub mod web;

use std::convert::Infallible;

use tonic::body::Body;
use tower::util::BoxCloneSyncService;

/// The checks and services of the client listener, for an edge that calls them from within the node.
pub(crate) type Api = BoxCloneSyncService<::http::Request<Body>, ::http::Response<Body>, Infallible>;
