//! The effect of `auth enable` on the native API. Its effect on the etcd API is compared with a real etcd.

use std::time::Duration;

use meshstore::{Client, Error};

use super::*;

impl Etcd {
    async fn done(&self, path: &str, request: impl Message + 'static) {
        self.call::<wire::Done>(path, request).await.unwrap();
    }

    /// Adds `root`, and `app`, who may use the keys `app/*`. Each has its name as its password.
    async fn enable_auth(&self) {
        for name in ["root", "app"] {
            let user = wire::AuthUserAddRequest { name: name.into(), password: name.into(), ..Default::default() };
            self.done(path::USER_ADD, user).await;
            self.done(path::ROLE_ADD, wire::AuthNameRequest { name: name.into() }).await;
            self.done(path::USER_GRANT_ROLE, wire::AuthUserGrantRoleRequest { user: name.into(), role: name.into() })
                .await;
        }
        let perm_type = wire::permission::Type::Readwrite.into();
        let perm = Some(wire::Permission { perm_type, key: "app/".into(), range_end: "app0".into() });
        self.done(path::ROLE_GRANT_PERMISSION, wire::AuthRoleGrantPermissionRequest { name: "app".into(), perm }).await;
        self.done(path::AUTH_ENABLE, wire::Empty {}).await;
    }

    async fn log_in(&self, name: &str) -> Self {
        let request = wire::AuthenticateRequest { name: name.into(), password: name.into() };
        let wire::AuthenticateResponse { token, .. } = self.call(path::AUTHENTICATE, request).await.unwrap();
        Self { token, ..self.clone() }
    }

    async fn native(&self, nodes: &Nodes) -> Client {
        nodes.client().token(&self.token).connect().await.unwrap()
    }
}

#[track_caller]
fn assert_denied<T>(result: Result<T, Error>) {
    let error = result.err();
    assert!(matches!(error, Some(Error::PermissionDenied(_))), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_login_no_call_reaches_the_keys_but_the_mesh_works() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let lease = etcd.lease().await;
    etcd.put(PutRequest { lease, ..put("secret", "1") }).await.unwrap();
    let anonymous = nodes.ready().await;
    let target = Target::Values { namespace: "etcd".into(), keys: Keys::All, attributes: false };
    let mut native_watch = anonymous.watch(target).start().await.unwrap();
    let mut etcd_watch = etcd.watch(0).await;

    etcd.enable_auth().await;
    let root = etcd.log_in("root").await;
    root.put(put("later", "2")).await.unwrap();
    assert!(errors::USER_EMPTY.is(&etcd_watch.next().await.unwrap().unwrap_err()));
    let requests = etcd.request(stream::iter([wire::WatchRequest::default()]));
    let codec = ProstCodec::<_, wire::WatchResponse>::default();
    let refused = etcd.grpc().await.streaming(requests, path::WATCH.parse().unwrap(), codec).await.unwrap_err();
    assert!(errors::USER_EMPTY.is(&refused), "{refused}");
    assert_denied(loop {
        match native_watch.next().await {
            Ok(Event::Progress { .. }) => {}
            other => break other,
        }
    });
    let of_lease = format!(r#"{{"id": "{lease}"}}"#);
    for (method, request) in [
        ("Storage/Get", r#"{"namespace": "etcd", "key": "secret"}"#),
        ("Storage/Clear", r#"{"namespace": "etcd"}"#),
        ("Storage/SwapNamespaces", r#"{"name": "other", "other": "etcd"}"#),
        ("History/ListChanges", r#"{"target": "namespace:etcd", "key": "secret"}"#),
        ("Lease/Show", &of_lease),
        ("Lease/Revoke", &of_lease),
        ("ConsensusLog/ReadRaft", "{}"),
        ("Audit/List", "{}"),
        ("Cluster/AddMember", "{}"),
        ("Policy/Grant", r#"{"to": "*", "granted": "read config"}"#),
        ("Policy/Grant", r#"{"to": "*", "granted": "read namespace"}"#),
        ("Policy/Grant", r#"{"to": "*", "granted": "read etcd:s*"}"#),
        ("Policy/Grant", r#"{"to": "*", "granted": "admin lease"}"#),
        ("Policy/Grant", r#"{"to": "*", "granted": "role reader"}"#),
    ] {
        let path = format!("/meshstore.v1.{method}");
        assert_eq!(post_to(&nodes, &path, "content-type: application/json\r\n", request).await, "403", "{method}");
    }
    assert_eq!(post(&nodes, "maintenance/snapshot", "", "{}").await, "400");
    anonymous.kv("other").set_json("a", &1).await.unwrap();
    anonymous.config().save("timeout", &5).await.unwrap();
    let of_engine = anonymous.leases().grant(Duration::from_secs(60)).await.unwrap();

    let app = etcd.log_in("app").await;
    let attach = app.put(PutRequest { lease: of_engine.id().cast_signed(), ..put("app/a", "1") }).await;
    assert!(errors::PERMISSION_DENIED.is(&attach.unwrap_err()));
    of_engine.revoke().await.unwrap();
    assert_denied(app.native(&nodes).await.kv("etcd").get("secret").await);
    let revoke = app.call::<wire::Done>(path::REVOKE, wire::LeaseRevokeRequest { id: lease }).await;
    assert!(errors::PERMISSION_DENIED.is(&revoke.unwrap_err()));
    let own = app.lease().await;
    let (kept, end) = app.keep_alive(&[own, own, own, lease, own]).await;
    assert!(kept == [(own, 600); 3] && errors::PERMISSION_DENIED.is(&end.unwrap()), "{kept:?}");
    root.native(&nodes).await.kv("etcd").get("secret").await.unwrap();
    root.done(path::AUTH_DISABLE, wire::Empty {}).await;
    anonymous.kv("etcd").get("secret").await.unwrap();
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_works_on_every_node_until_its_password_changes() {
    let nodes = Nodes::start(3, "sled").await;
    let etcd = Etcd::of(&nodes).await;
    let lease = etcd.lease().await;
    etcd.put(PutRequest { lease, ..put("app/a", "0") }).await.unwrap();
    etcd.enable_auth().await;
    let token = etcd.log_in("app").await.token;
    // A node that has served a login knows all users.
    for endpoint in &nodes.endpoints {
        Etcd::at(endpoint).log_in("root").await;
    }
    let admin = etcd.log_in("root").await.native(&nodes).await;

    let nodes = nodes.restart(admin).await;
    let root = Etcd::of(&nodes).await.log_in("root").await;
    for endpoint in &nodes.endpoints {
        let node = Etcd::at(endpoint).log_in("root").await;
        Etcd { token: token.clone(), ..node }.put(PutRequest { lease, ..put("app/a", "1") }).await.unwrap();
    }
    let change =
        wire::AuthUserChangePasswordRequest { name: "app".into(), password: "app".into(), ..Default::default() };
    root.done(path::USER_CHANGE_PASSWORD, change).await;
    root.range(0).await.unwrap();
    assert!(errors::INVALID_TOKEN.is(&Etcd { token, ..root }.put(put("app/a", "2")).await.unwrap_err()));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_are_those_of_the_policy_and_a_revocation_ends_watches() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    etcd.enable_auth().await;
    let root = etcd.log_in("root").await;
    let admin = root.native(&nodes).await;
    let role = admin.policy().roles().await.unwrap().into_iter().find(|role| role.name == "etcd.app").unwrap();
    assert_eq!(role.rules, ["write etcd:app/*".parse().unwrap()]);
    let users = AuditFilter { operation: "put-user".into(), ..AuditFilter::default() };
    assert_eq!(admin.audit().list_all(&users).await.unwrap().len(), 2);

    let requests = ["secret", "app/a"].map(|key| {
        let create = wire::WatchCreateRequest { key: key.into(), ..Default::default() };
        wire::WatchRequest { request_union: Some(wire::watch_request::RequestUnion::CreateRequest(create)) }
    });
    let mut messages = etcd.log_in("app").await.stream(path::WATCH, requests).await;
    assert!(next(&mut messages).await.canceled && !next(&mut messages).await.canceled);
    root.txn(vec![put("secret", "1").into(), put("app/a", "1").into()]).await.unwrap();
    assert_eq!(next(&mut messages).await.events.len(), 1);
    admin.policy().delete_role("etcd.app").await.unwrap();
    root.put(put("app/a", "2")).await.unwrap();
    assert!(errors::PERMISSION_DENIED.is(&messages.next().await.unwrap().unwrap_err()));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_who_could_not_log_in_cannot_enable_auth() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    assert_eq!(post(&nodes, "auth/user/add", "", r#"{"name": "root", "options": {"no_password": true}}"#).await, "200");
    assert_eq!(post(&nodes, "auth/user/grant", "", r#"{"user": "root", "role": "root"}"#).await, "200");
    let refused = etcd.call::<wire::Done>(path::AUTH_ENABLE, wire::Empty {}).await.unwrap_err();
    assert!(refused.message().contains("root has no password"), "{refused}");
    nodes.stop().await;
}
