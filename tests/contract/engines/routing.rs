//! Mail for other nodes: forwarding, parking, and notices.

use meshstore::client::{
    mailbox::{Mail, MailboxSettings, WhenFull},
    presence::{Link, Presence},
    run::EngineOptions,
    topology::Spec,
};
use meshstore_test_support::processes::until;
use tokio::time::sleep;

use super::{Lab, MESH, MINUTE, Running, SECOND, SQUARE, spec, with_mesh};

fn numbered(count: usize, destination: &str) -> Vec<Mail> {
    (0..count).map(|number| Mail::new("a", "a", number.to_string()).with_destination(destination)).collect()
}

async fn until_parked(lab: &Lab, node: &str, count: u64) {
    until("the mail is parked", async || (lab.node(node).await.backlog?.parked == count).then_some(())).await;
}

/// Sends mail from `a` to `d`, which stays at `b`. That node is present, but consumes nothing.
async fn strand_at_b(lab: &Lab, count: usize, ordering_key: &str) -> Presence {
    let b = lab.client.presence(MESH, "b").join().await.unwrap();
    let mail = numbered(count, "d").into_iter().map(|mail| mail.with_ordering_key(ordering_key));
    lab.client.mailboxes().commit_mail(mail.collect::<Vec<_>>()).await.unwrap();
    // Only one message of an ordering key is on its way.
    let on_their_way = if ordering_key.is_empty() { count as u64 } else { 1 };
    until("b has the mail", async || (lab.node("b").await.backlog?.messages == on_their_way).then_some(())).await;
    b
}

/// Takes the numbered messages in order, and checks that nothing else is left.
async fn assert_arrive_once(lab: &Lab, receiver: &mut Running, count: usize) {
    for number in 0..count {
        assert_eq!(receiver.next().await.message().content, number.to_string());
    }
    sleep(5 * SECOND).await;
    assert!(receiver.handled.is_empty());
    assert!(
        lab.client
            .mailboxes()
            .list_all("")
            .await
            .unwrap()
            .iter()
            .all(|status| status.depth() + status.dead_letters == 0)
    );
}

#[test]
fn an_engine_with_the_least_permissions_forwards_along_the_shortest_path() {
    with_mesh(SQUARE, async |lab| {
        let b = Running::start(&lab.restricted_to("b").await, "b", |options| options).await;
        let [a, _c, mut d] = lab.start_all(["a", "c", "d"]).await;
        let id = a.engine.route("d", "first", None).await.unwrap();
        let first = d.next().await;
        assert_eq!((&first.message().id, &*first.message().from), (&id, "b"));
        assert_eq!((&*first.envelope().origin, first.envelope().hops), ("a", 2));
        assert!(b.handled.is_empty() && a.handled.is_empty());

        b.engine.report_link("d", Link::up().loss(1.0)).unwrap();
        b.engine.ready().await.unwrap();
        a.engine.route("d", "second", None).await.unwrap();
        assert_eq!(d.next().await.message().from, "c");
    });
}

#[test]
fn an_engine_that_is_started_by_its_address_gets_the_mail_for_its_name() {
    with_mesh("a-c", async |lab| {
        lab.client.topology().apply(Spec { mesh: "other".into(), ..spec("b-d") }, None).await.unwrap();
        lab.client.topology().apply(spec("a-b a-c"), None).await.unwrap();
        let [a, mut b] = lab.start_all(["a", "lab/b"]).await;
        assert_eq!(b.engine.name(), "b");
        assert_eq!(b.engine.paths().await.unwrap().next_hop("a").as_deref(), Some("a"));
        let id = a.engine.route("b", "text", None).await.unwrap();
        assert_eq!(b.next().await.message().id, id);
    });
}

#[test]
fn a_handler_that_asks_for_transit_sees_it_before_it_is_forwarded() {
    with_mesh("a-b b-c", async |lab| {
        let mut b = Running::start(&lab.client, "b", |options| options.handle_transit(true)).await;
        let [_a, mut c] = lab.start_all(["a", "c"]).await;
        lab.client.mailboxes().commit_mail(numbered(3, "c")).await.unwrap();
        assert_arrive_once(lab, &mut c, 3).await;
        assert_arrive_once(lab, &mut b, 3).await;
    });
}

#[test]
fn parked_mail_is_not_delivered_until_there_is_a_path() {
    with_mesh("a-b b-c", async |lab| {
        let [a, mut b] = lab.start_all(["a", "b"]).await;
        lab.client.mailboxes().commit_mail(numbered(600, "c")).await.unwrap();
        until_parked(lab, "a", 600).await;
        a.engine.route("b", "passes", None).await.unwrap();
        assert_eq!(b.next().await.message().content, "passes");
        let rate = async || lab.client.mailboxes().activity("a").await.unwrap()[0].deliveries_per_second;
        let before = rate().await;
        sleep(MINUTE).await;
        // Without a delivery, the rate falls by a factor of e in 10 s.
        assert!(rate().await <= before / 6f64.exp() * 1.000_001);

        drop(a);
        let [_a, mut c] = lab.start_all(["a", "c"]).await;
        assert_arrive_once(lab, &mut c, 600).await;
    });
}

#[test]
fn mail_in_transit_at_a_dead_node_takes_another_path() {
    for ordering_key in ["", "key"] {
        with_mesh(SQUARE, async move |lab| {
            let [_a, _c, mut d] = lab.start_all(["a", "c", "d"]).await;
            let b = strand_at_b(lab, 300, ordering_key).await;
            b.leave().await.unwrap();
            let mut numbers = Vec::new();
            while numbers.len() < 300 {
                numbers.push(str::from_utf8(&d.next().await.message().content).unwrap().parse::<usize>().unwrap());
            }
            if ordering_key.is_empty() {
                numbers.sort_unstable();
            }
            assert!(numbers.into_iter().eq(0..300));
            assert_arrive_once(lab, &mut d, 0).await;
        });
    }
}

#[test]
fn mail_in_transit_at_a_removed_node_takes_another_path() {
    with_mesh(SQUARE, async |lab| {
        let [_a, _c, mut d] = lab.start_all(["a", "c", "d"]).await;
        let _b = strand_at_b(lab, 5, "key").await;
        lab.client.topology().apply(spec("a-c c-d"), None).await.unwrap();
        assert_arrive_once(lab, &mut d, 5).await;
    });
}

#[test]
fn mail_takes_another_path_after_its_last_two_nodes_have_failed() {
    with_mesh("a-b b-c c-d a-e e-f f-g g-d", async |lab| {
        let [_a, b, mut d] = lab.start_all(["a", "b", "d"]).await;
        let _c = lab.client.presence(MESH, "c").join().await.unwrap();
        let mail: Vec<_> = numbered(2, "d").into_iter().map(|mail| mail.with_ordering_key("key")).collect();
        lab.client.mailboxes().commit_mail(mail).await.unwrap();
        until("c has the mail", async || (lab.node("c").await.backlog?.messages == 1).then_some(())).await;
        b.stop().await;
        lab.client.topology().apply(spec("a-e e-f f-g g-d"), None).await.unwrap();
        let _others = lab.start_all(["e", "f", "g"]).await;
        assert_arrive_once(lab, &mut d, 2).await;
    });
}

#[test]
fn no_mail_passes_through_an_engine_without_a_handler() {
    with_mesh(SQUARE, async |lab| {
        let [a, _c, mut d] = lab.start_all(["a", "c", "d"]).await;
        let b = lab.client.engine(MESH, "b").runner(EngineOptions::default()).unwrap();
        let send = async {
            b.ready().await.unwrap();
            a.engine.route("d", "passes", None).await.unwrap();
            assert_eq!(d.next().await.message().from, "c");
            a.engine.route("b", "stays", None).await.unwrap();
            assert_eq!(lab.client.mailbox("b").next().await.unwrap().message().content, "stays");
            b.stop();
        };
        tokio::join!(b.stay_present(), send).0.unwrap();
    });
}

#[test]
fn an_engine_forwards_while_its_handler_is_busy() {
    with_mesh("a-b", async |lab| {
        let mut b = lab.start("b").await;
        let a = lab.client.engine(MESH, "a").runner(EngineOptions::default()).unwrap();
        let send = async {
            a.send("a", "endless").await.unwrap();
            sleep(MINUTE).await;
            let delayed = numbered(300, "b").into_iter().map(|mail| mail.with_delay(SECOND));
            lab.client.mailboxes().commit_mail(delayed.chain(numbered(300, "b")).collect::<Vec<_>>()).await.unwrap();
            for _ in 0..600 {
                assert_eq!(b.next().await.envelope().hops, 1);
            }
        };
        tokio::select! {
            ended = a.run(|_| std::future::pending()) => panic!("{ended:?}"),
            () = send => {}
        }
    });
}

#[test]
fn the_origin_is_notified_of_each_expired_message_with_an_ordering_key() {
    with_mesh("a-b", async |lab| {
        let mut a = lab.start("a").await;
        let mail = numbered(300, "b").into_iter().map(|mail| mail.with_ordering_key("key").with_ttl(5 * SECOND));
        lab.client.mailboxes().commit_mail(mail.collect::<Vec<_>>()).await.unwrap();
        for _ in 0..300 {
            assert_eq!(a.next_notice().await.reason, "expired");
        }
        assert_arrive_once(lab, &mut a, 0).await;
    });
}

#[test]
fn mail_waits_while_the_next_mailbox_is_full() {
    with_mesh("a-b", async |lab| {
        let settings = MailboxSettings { max_messages: Some(2), when_full: WhenFull::Refuse, ..Default::default() };
        lab.client.mailbox("b").configure(settings).await.unwrap();
        let [_a, mut b] = lab.start_all(["a", "b"]).await;
        lab.client.mailboxes().commit_mail(numbered(20, "b")).await.unwrap();
        let mut contents = std::collections::BTreeSet::new();
        while contents.len() < 20 {
            assert!(contents.insert(b.next().await.message().content.clone()));
        }
    });
}

#[test]
fn the_origin_is_notified_of_undeliverable_mail() {
    with_mesh("a-b b-c c-d", async |lab| {
        let _b = Running::start(&lab.restricted_to("b").await, "b", |options| options).await;
        let [mut a, _c] = lab.start_all(["a", "c"]).await;
        let to = |destination| Mail::new("a", "a", "text").with_destination(destination).with_correlation_id("7");
        for (mail, reason, node) in [
            (to("nowhere"), "no-such-node", "a"),
            (to("c").with_hop_limit(1), "hop-limit", "b"),
            (to("d").with_ttl(5 * SECOND), "expired", "a"),
        ] {
            let id = lab.client.mailbox("a").send_mail(mail).await.unwrap().id;
            let notice = a.next_notice().await;
            assert_eq!(
                [notice.message_id, notice.reason, notice.node, notice.correlation_id],
                [&id, reason, node, "7"]
            );
        }
        assert_eq!(lab.node("a").await.backlog.unwrap().dead_letters, 1);
        assert!(a.handled.is_empty() && a.notices.is_empty());
    });
}

#[test]
fn a_new_route_between_running_engines_is_used() {
    with_mesh("a b", async |lab| {
        let [_a, mut b] = lab.start_all(["a", "b"]).await;
        lab.client.mailboxes().commit_mail(numbered(1, "b")).await.unwrap();
        until_parked(lab, "a", 1).await;
        lab.client.topology().apply(spec("a-b"), None).await.unwrap();
        assert_arrive_once(lab, &mut b, 1).await;
    });
}

#[test]
fn mail_stays_in_its_mesh_although_another_has_the_same_names() {
    with_mesh("a", async |lab| {
        lab.client.topology().apply(Spec { mesh: "other".into(), ..spec("b-c") }, None).await.unwrap();
        lab.client.topology().apply(spec("a-b b-c"), None).await.unwrap();
        let [a, _b, mut c] = lab.start_all(["a", "b", "c"]).await;
        a.engine.route("c", "0", None).await.unwrap();
        assert_eq!(a.engine.request("b", "", MINUTE).await.unwrap().from, "lab/b");
        assert_arrive_once(lab, &mut c, 1).await;
    });
}
