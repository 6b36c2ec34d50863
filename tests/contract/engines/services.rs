//! Services: their mailboxes, the choice of an instance, grants, and degraded instances.

use std::{collections::BTreeSet, sync::Arc};

use meshstore::{
    Client, Error,
    client::{
        Delivery,
        mailbox::{Mail, MailboxSettings, Recipient},
        presence::{DRAINED, Link},
        run::{EngineRunner, RunOptions, Service},
        topology::MeshChange,
    },
};
use meshstore_api::model::health::Health;
use meshstore_test_support::processes::until;
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::{Lab, MESH, MINUTE, Running, SECOND, SQUARE, spec, with_mesh};

/// `near` is one hop from `shop`, and `far` two.
const LINE: &str = "shop-near near-far";
const GRANT: &str = "write messages:services/billing";

fn billing() -> Recipient {
    Recipient::service("billing")
}

async fn advertise(running: &Running, ready: bool) {
    running.engine.advertise(Service::new("billing").ready(ready)).unwrap();
    running.engine.ready().await.unwrap();
}

async fn resolved(running: &Running, service: &str) -> Vec<String> {
    running.engine.resolve(service).await.unwrap().instances.into_iter().map(|instance| instance.node).collect()
}

async fn until_resolved(running: &Running, expected: &[&str]) {
    until("the instances", async || (resolved(running, "billing").await == expected).then_some(())).await;
}

/// An instance whose handler reports each message, and then waits for a permit. Dropping it simulates a crash.
struct Gated {
    engine: EngineRunner,
    run: JoinHandle<()>,
    permits: Arc<Semaphore>,
    taken: mpsc::UnboundedReceiver<Delivery>,
}

impl Gated {
    async fn start(client: &Client, name: &str, service: Service) -> Self {
        let engine = client.engine(MESH, name).runner(RunOptions::default()).unwrap();
        engine.advertise(service).unwrap();
        let (report, taken) = mpsc::unbounded_channel();
        let permits = Arc::new(Semaphore::new(0));
        let (runner, gate) = (engine.clone(), Arc::clone(&permits));
        let handler = move |delivery| {
            let (reported, gate) = (report.send(delivery), Arc::clone(&gate));
            async move {
                reported?;
                gate.acquire().await?.forget();
                Ok(())
            }
        };
        let run = tokio::spawn(async move { drop(runner.run(handler).await) });
        engine.ready().await.unwrap();
        Self { engine, run, permits, taken }
    }
}

impl Drop for Gated {
    fn drop(&mut self) {
        self.run.abort();
    }
}

#[test]
fn the_store_and_resolve_agree_on_the_nearest_instances() {
    with_mesh(SQUARE, async |lab| {
        let [a, b, c, d] = lab.start_all(["a", "b", "c", "d"]).await;
        let assert_instances = async |resolved: &str, serving: &str| {
            sleep(SECOND).await;
            let instances = a.engine.resolve("billing").await.unwrap().instances;
            assert_eq!(instances.into_iter().map(|instance| instance.node).collect::<String>(), resolved);
            let mut responders = BTreeSet::new();
            for _ in 0..32 {
                responders
                    .extend(a.engine.request(Recipient::service("billing"), "", MINUTE).await.map(|reply| reply.from));
            }
            assert_eq!(responders.into_iter().collect::<String>(), serving);
        };
        for running in [&d, &c, &b] {
            advertise(running, true).await;
        }
        assert_instances("bcd", "bc").await;
        lab.set_status("b", DRAINED).await;
        assert_instances("cd", "c").await;
        advertise(&c, false).await;
        assert_instances("d", "d").await;
        c.engine.report_link("d", Link::down()).unwrap();
        assert_instances("", "").await;
        advertise(&a, true).await;
        assert_instances("a", "a").await;
    });
}

#[test]
fn mail_waits_for_an_instance_and_names_that_as_its_receiver() {
    with_mesh(LINE, async |lab| {
        let [shop, mut near] = lab.start_all(["shop", "near"]).await;
        for _ in 0..2 {
            shop.engine.send(billing(), Mail::of("order").with_dedup_key("once")).await.unwrap();
        }
        let [service] = lab.health().await.services.try_into().unwrap();
        assert_eq!((&*service.name, service.instances, service.backlog.unwrap().messages), ("billing", 0, 1));
        for mistyped in ["services/typo/billing", "services/lab/Billing", "services/billing"] {
            assert!(matches!(shop.engine.send(mistyped, "").await, Err(Error::InvalidArgument { .. })), "{mistyped}");
        }
        let waiting = lab.client.mailbox("services/lab/billing").status().await.unwrap();
        assert_eq!((waiting.mailbox, waiting.ready), (service.address, 1));

        advertise(&near, true).await;
        let delivery = near.next().await;
        assert_eq!((&*delivery.message().to, delivery.service()), ("near", Some("billing")));
        until("the acknowledgement", async || {
            lab.client.mailboxes().list_all("").await.unwrap().is_empty().then_some(())
        })
        .await;
    });
}

#[test]
fn the_next_instance_takes_over_from_one_that_hangs_or_crashes_and_order_per_key_holds() {
    with_mesh(LINE, async |lab| {
        let [shop, mut far] = lab.start_all(["shop", "far"]).await;
        let mut near = Gated::start(&lab.client, "near", Service::new("billing")).await;
        advertise(&far, true).await;
        for content in ["1", "2", "3"] {
            shop.engine.send(billing(), Mail::of(content).with_ordering_key("customer")).await.unwrap();
        }
        assert_eq!(near.taken.recv().await.unwrap().message().content, "1");

        let began = Instant::now();
        assert_eq!(shop.engine.request(billing(), "price", MINUTE).await.unwrap().from, "far");
        assert!(began.elapsed() < SECOND / 5, "{:?}", began.elapsed());
        assert_eq!(far.next().await.message().content, "price");

        drop(near);
        let began = Instant::now();
        for content in ["1", "2", "3"] {
            assert_eq!(far.next().await.message().content, content);
        }
        assert!(began.elapsed() <= 11 * SECOND, "{:?}", began.elapsed());
    });
}

#[test]
fn a_request_to_the_nearest_instance_takes_two_log_writes() {
    with_mesh(LINE, async |lab| {
        let [shop, near, far] = lab.start_all(["shop", "near", "far"]).await;
        advertise(&near, true).await;
        advertise(&far, true).await;
        let revision = async || lab.client.state().list("", Default::default()).await.unwrap().revision;
        sleep(2 * SECOND).await;
        let before = revision().await;
        assert_eq!(shop.engine.request(billing(), "", MINUTE).await.unwrap().from, "near");
        assert_eq!(revision().await - before, 2);
    });
}

#[test]
fn a_request_does_not_wait_behind_the_other_mail_of_the_node() {
    with_mesh(LINE, async |lab| {
        let shop = lab.start("shop").await;
        lab.client.mailboxes().commit_mail(vec![Mail::new("shop", "near", "other"); 100]).await.unwrap();
        let mut near = Gated::start(&lab.client, "near", Service::new("billing")).await;
        drop(near.taken.recv().await.unwrap());
        let work = async {
            sleep(SECOND).await;
            near.permits.add_permits(2);
            near.taken.recv().await.unwrap()
        };
        let (reply, second) = tokio::join!(shop.engine.request(billing(), "price", MINUTE), work);
        assert_eq!((reply.unwrap().from, &second.message().content), ("near".into(), &"price".into()));
    });
}

#[test]
fn a_tag_selects_instances_and_mail_for_it_waits_for_one() {
    with_mesh(LINE, async |lab| {
        let [shop, near, mut far] = lab.start_all(["shop", "near", "far"]).await;
        advertise(&near, true).await;
        let tagged = Recipient::service("v2.billing");
        let refusal = shop.engine.request(tagged.clone(), "", MINUTE).await.unwrap_err();
        assert!(refusal.to_string().contains("service not found: v2.billing"), "{refusal}");
        shop.engine.send(tagged.clone(), "waits").await.unwrap();
        assert_eq!(lab.health().await.health, Health::Degraded);

        far.engine.advertise(Service::new("billing").tag("v2")).unwrap();
        let delivery = far.next().await;
        assert_eq!((&delivery.message().content, delivery.service()), (&"waits".into(), Some("billing")));
        assert_eq!(shop.engine.request(tagged, "", MINUTE).await.unwrap().from, "far");
        assert_eq!(near.handled.len(), 0);
    });
}

#[test]
fn only_the_engine_of_a_node_gets_the_mail_of_its_services() {
    with_mesh(LINE, async |lab| {
        let shop = lab.start("shop").await;
        let mut near = Gated::start(&lab.client, "near", Service::new("billing")).await;
        for _ in 0..2 {
            shop.engine.send(billing(), "").await.unwrap();
        }
        drop(near.taken.recv().await.unwrap());
        let lease = lab.client.leases().grant(MINUTE).await.unwrap();
        for mailbox in [lab.client.mailbox("near"), lab.client.mailbox("near").with_lease(lease.id())] {
            assert!(mailbox.receive(1, SECOND).await.unwrap().is_empty());
        }
    });
}

async fn grant(lab: &Lab, rule: &str) {
    lab.client.policy().add_grant("service/billing", rule.parse().unwrap(), "", None).await.unwrap();
}

#[test]
fn an_instance_needs_its_grant_at_the_start_and_for_as_long_as_it_serves() {
    with_mesh(LINE, async |lab| {
        let shop = lab.start("shop").await;
        let restricted = lab.restricted_to("near").await;
        grant(lab, "write messages:se*").await;
        let engine = restricted.engine(MESH, "near").runner(RunOptions::default()).unwrap();
        engine.advertise(Service::new("billing")).unwrap();
        let refusal = engine.run(async |_| Ok(())).await.unwrap_err();
        assert!(matches!(&refusal, Error::PermissionDenied(why) if why.contains("services/billing")), "{refusal}");

        grant(lab, GRANT).await;
        let mut near = Running::start(&restricted, "near", |options| options).await;
        advertise(&near, true).await;
        shop.engine.send(billing(), vec![7; 2 << 20]).await.unwrap();
        let large = near.next().await;
        assert_eq!((large.message().content.len(), &*large.message().to), (2 << 20, "near"));
        assert_eq!(shop.engine.request(billing(), "price", MINUTE).await.unwrap().from, "near");
        drop(near.next().await);
        until("the acknowledgements", async || (lab.health().await.services[0].backlog?.messages == 0).then_some(()))
            .await;
        let directly = restricted.mailbox("services/lab/billing").receive(1, SECOND).await;
        assert!(matches!(directly, Err(Error::PermissionDenied(_))), "{directly:?}");

        lab.client.policy().revoke("service/billing", GRANT.parse().unwrap()).await.unwrap();
        let secret = shop.engine.send(billing(), "secret").await.unwrap();
        assert!(matches!(restricted.messages().delete(&secret).await, Err(Error::PermissionDenied(_))));
        until_resolved(&shop, &[]).await;
        assert!(lab.node("near").await.services[0].problem.contains(GRANT));
        assert!(matches!(shop.engine.request(billing(), "", MINUTE).await, Err(Error::NotFound { .. })));
        assert_eq!(near.handled.len(), 0);

        // The engine can still change its other services, and rejoin.
        grant(lab, "write messages:services/search").await;
        near.engine.advertise(Service::new("search")).unwrap();
        near.engine.ready().await.unwrap();
        let lease = near.engine.presence().await.unwrap().lease;
        lab.client.leases().revoke(lease).await.unwrap();
        until("it rejoins", async || (near.engine.presence().await.unwrap().lease != lease).then_some(())).await;
        let services = lab.node("near").await.services;
        assert_eq!(Vec::from_iter(services.iter().map(|service| service.ready)), [false, true]);

        grant(lab, GRANT).await;
        assert_eq!(near.next().await.message().content, "secret");
        until_resolved(&shop, &["near"]).await;
    });
}

#[test]
fn a_stalled_instance_is_left_out_while_another_is_healthy_and_returns_by_itself() {
    with_mesh(LINE, async |lab| {
        let shop = lab.start("shop").await;
        let mut near = Gated::start(&lab.client, "near", Service::new("billing")).await;
        let mut far = Gated::start(&lab.client, "far", Service::new("billing")).await;
        sleep(MINUTE).await;
        assert_eq!(lab.health().await.health, Health::Healthy, "an idle instance is not stalled");

        shop.engine.send(billing(), "").await.unwrap();
        drop(near.taken.recv().await.unwrap());
        until_resolved(&shop, &["far"]).await;
        assert!(lab.node("near").await.services[0].problem.contains("busy or hung"));
        assert_eq!(lab.health().await.health, Health::Degraded);

        shop.engine.send(billing(), "").await.unwrap();
        drop(far.taken.recv().await.unwrap());
        until("both are degraded", async || (lab.health().await.services[0].degraded == 2).then_some(())).await;
        until_resolved(&shop, &["near", "far"]).await;

        near.permits.add_permits(1);
        until_resolved(&shop, &["near"]).await;
        far.engine.stop();
        until("no instance is degraded", async || (lab.health().await.services[0].degraded == 0).then_some(())).await;
    });
}

#[test]
fn a_stalled_instance_is_resolved_only_by_a_tag_that_no_healthy_one_has() {
    with_mesh(LINE, async |lab| {
        let [shop, far] = lab.start_all(["shop", "far"]).await;
        let mut near = Gated::start(&lab.client, "near", Service::new("billing").tag("v1")).await;
        advertise(&far, true).await;
        until_resolved(&shop, &["near", "far"]).await;
        shop.engine.send(Recipient::service("v1.billing"), "").await.unwrap();
        drop(near.taken.recv().await.unwrap());
        until_resolved(&shop, &["far"]).await;
        assert_eq!(resolved(&shop, "v1.billing").await, ["near"]);
        let billing = lab.health().await.services.into_iter().find(|service| service.name == "billing").unwrap();
        assert_eq!((billing.instances, billing.ready, billing.degraded), (2, 1, 1));
    });
}

#[test]
fn a_stalled_instance_stays_in_use_while_no_path_leads_to_another() {
    with_mesh(LINE, async |lab| {
        let [shop, far] = lab.start_all(["shop", "far"]).await;
        let mut near = Gated::start(&lab.client, "near", Service::new("billing")).await;
        advertise(&far, true).await;
        shop.engine.send(billing(), "").await.unwrap();
        drop(near.taken.recv().await.unwrap());
        until_resolved(&shop, &["far"]).await;
        far.engine.report_link("near", Link::down()).unwrap();
        until_resolved(&shop, &["near"]).await;
    });
}

#[test]
fn routed_mail_that_is_relayed_to_a_service_reaches_its_handler() {
    with_mesh(LINE, async |lab| {
        let [shop, mut far] = lab.start_all(["shop", "far"]).await;
        let mut gateway = Gated::start(&lab.client, "near", Service::new("gateway")).await;
        advertise(&far, true).await;
        shop.engine.route("near", "order", None).await.unwrap();
        gateway.taken.recv().await.unwrap().relay("services/lab/billing").await.unwrap();
        assert_eq!(far.next().await.service(), Some("billing"));
    });
}

#[test]
fn the_deduplication_window_is_that_of_the_service() {
    with_mesh(LINE, async |lab| {
        let shop = lab.start("shop").await;
        let mailbox = lab.client.mailbox("services/lab/billing");
        mailbox
            .configure(MailboxSettings { dedup_window_ms: Some(1_000), ..MailboxSettings::default() })
            .await
            .unwrap();
        for _ in 0..2 {
            shop.engine.send(billing(), Mail::of("order").with_dedup_key("once")).await.unwrap();
            sleep(5 * SECOND).await;
        }
        assert_eq!(mailbox.status().await.unwrap().ready, 2);
    });
}

#[test]
fn the_mail_and_settings_of_a_service_outlast_a_rename_and_stay_in_its_mesh() {
    with_mesh(LINE, async |lab| {
        let mut other = spec("stranger");
        other.mesh = "staging".into();
        lab.client.topology().apply(other, None).await.unwrap();
        let stranger = lab.client.engine("staging", "stranger").runner(RunOptions::default()).unwrap();
        stranger.advertise(Service::new("billing")).unwrap();
        let runner = stranger.clone();
        let run = tokio::spawn(async move { runner.run(async |_| panic!("it has crossed the border")).await });
        stranger.ready().await.unwrap();

        let shop = lab.start("shop").await;
        let once = MailboxSettings { max_deliveries: Some(1), ..MailboxSettings::default() };
        lab.client.mailbox("services/lab/billing").configure(once).await.unwrap();
        shop.engine.send(billing(), "order").await.unwrap();
        let mut near = Gated::start(&lab.client, "near", Service::new("billing")).await;
        let delivery = near.taken.recv().await.unwrap();
        let mesh_id = lab.client.topology().graph(MESH).await.unwrap().mesh_id;
        let rename = MeshChange { name: Some("shop".into()), ..MeshChange::default() };
        lab.client.topology().modify_mesh(&mesh_id, rename, None).await.unwrap();

        delivery.nack(SECOND).await.unwrap();
        let mailbox = lab.client.mailbox("services/shop/billing");
        assert_eq!(mailbox.status().await.unwrap().dead_letters, 1);
        near.permits.add_permits(2);
        mailbox.redrive_all().await.unwrap();
        assert_eq!(near.taken.recv().await.unwrap().message().content, "order");
        run.abort();
    });
}

#[test]
fn no_request_fails_in_a_rolling_restart() {
    with_mesh("shop-a shop-b shop-c", async |lab| {
        let shop = lab.start("shop").await;
        let mut instances = Vec::from(lab.start_all(["a", "b", "c"]).await);
        for instance in &instances {
            advertise(instance, true).await;
        }
        let restart = async {
            for _ in 0..3 {
                let old = instances.remove(0);
                let name = old.engine.name().to_owned();
                old.stop().await;
                instances.push(lab.start(&name).await);
                advertise(&instances[2], true).await;
            }
        };
        let call = async || loop {
            shop.engine.request(billing(), "", SECOND / 5).await.unwrap();
        };
        tokio::select! {
            () = restart => {}
            _ = async { tokio::join!(call(), call(), call(), call()) } => {}
        }
        let [traffic] = lab.client.mailboxes().activity("services/").await.unwrap().try_into().unwrap();
        assert!(traffic.acknowledgements_per_second > 0.0 && traffic.reply_ms.is_some(), "{traffic:?}");
    });
}
