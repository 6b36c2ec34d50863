//! Puts with a deadline, through meshstore's client or through etcd's API.

use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use meshstore::Client;
use tonic::{Code, Request, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;

use crate::systems::{Kind, System, etcd};

/// What a caller learns of its write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Acknowledged,
    /// It was certainly not applied.
    Refused,
    Unknown,
}

/// A connection of its own.
#[derive(Clone)]
pub(super) enum Writer {
    Native(Client),
    /// Sends the deadline with each call, as etcd's own client does.
    Etcd(Grpc<Channel>, Duration),
}

#[derive(prost::Message)]
struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

impl Writer {
    pub(super) async fn connect(system: &System, kind: Kind, deadline: Duration) -> Result<Self> {
        if !matches!(kind, Kind::Etcd | Kind::AsEtcd) {
            return Ok(Self::Native(
                Client::builder().endpoints(system.endpoints()).deadline(deadline).connect().await?,
            ));
        }
        let leader = etcd::leader(system.endpoints(), None).await.context("the system must speak etcd's API")?;
        Ok(Self::Etcd(Grpc::new(Channel::from_shared(format!("http://{leader}"))?.connect().await?), deadline))
    }

    pub(super) async fn put(&self, key: String, value: Bytes) -> Fate {
        match self {
            Self::Native(client) => match client.state().put(&key, value).await {
                Ok(_) => Fate::Acknowledged,
                Err(error) if error.may_have_applied() => Fate::Unknown,
                Err(_) => Fate::Refused,
            },
            Self::Etcd(grpc, deadline) => {
                let put = etcd_put(grpc.clone(), PutRequest { key, value }, *deadline);
                tokio::time::timeout(*deadline, put).await.unwrap_or(Fate::Unknown)
            }
        }
    }
}

async fn etcd_put(mut grpc: Grpc<Channel>, put: PutRequest, deadline: Duration) -> Fate {
    if grpc.ready().await.is_err() {
        return Fate::Refused;
    }
    let mut request = Request::new(put);
    request.set_timeout(deadline);
    match grpc
        .unary::<_, (), _>(request, PathAndQuery::from_static("/etcdserverpb.KV/Put"), ProstCodec::default())
        .await
    {
        Ok(_) => Fate::Acknowledged,
        Err(status) if status.code() == Code::ResourceExhausted => Fate::Refused,
        Err(_) => Fate::Unknown,
    }
}
