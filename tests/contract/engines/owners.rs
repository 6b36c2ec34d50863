//! What changes of a mesh do to the mail of its nodes, and what crosses the border to another mesh.

use meshstore::{
    Error,
    client::{
        mailbox::MailboxSettings,
        run::{EngineOptions, StopReason},
        topology::{MeshChange, NodeChange, Spec},
    },
};
use tokio::time::sleep;

use super::{Lab, MESH, MINUTE, Running, spec, with_mesh};

impl Lab {
    async fn rename(&self, name: &str, new_name: &str) -> meshstore::Result<u64> {
        let topology = self.client.topology();
        let node = topology.node_by_name(name).await.unwrap().value;
        let change = NodeChange { name: Some(new_name.into()), ..NodeChange::default() };
        Ok(topology.modify_node(&node.mesh_id, &node.id, change).await?.revision)
    }

    async fn apply(&self, mesh: &str, routes: &str) -> meshstore::Result<u64> {
        Ok(self.client.topology().apply(Spec { mesh: mesh.into(), ..spec(routes) }, None).await?.revision)
    }

    /// The mailboxes that have messages, with their depths.
    async fn depths(&self) -> Vec<String> {
        let mailboxes = self.client.mailboxes().list_all("").await.unwrap();
        mailboxes.iter().filter(|one| one.depth() > 0).map(|one| format!("{} {}", one.mailbox, one.depth())).collect()
    }
}

fn refusal<T: std::fmt::Debug>(result: meshstore::Result<T>) -> String {
    match result {
        Err(Error::Refused(reason)) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_renamed_node_keeps_its_mail_its_settings_its_subscriptions_and_its_grants() {
    with_mesh("a-b", async |lab| {
        let site = lab.restricted_to("b").await;
        let mailbox = lab.client.mailbox("b");
        mailbox.configure(MailboxSettings { max_deliveries: Some(7), ..Default::default() }).await.unwrap();
        mailbox.subscribe("news").await.unwrap();
        let a = lab.start("a").await;
        a.engine.send("b", "waits").await.unwrap();
        a.engine.route("b", "is parked", None).await.unwrap();

        lab.rename("b", "c").await.unwrap();
        a.engine.send("b", "to the old name").await.unwrap();
        a.engine.send("c", "to the new name").await.unwrap();
        for name in ["c", "lab/b", "lab/c"] {
            lab.client.mailbox("shop").send(name, "from outside").await.unwrap();
        }
        lab.client.mailbox("a").publish("news", "published").await.unwrap();
        assert_eq!(lab.depths().await, ["a 1", "b 7"]);
        assert_eq!(lab.client.mailbox("c").settings().await.unwrap().max_deliveries, Some(7));

        let mut c = Running::start(&site, "c", |options| options).await;
        for _ in 0..7 {
            assert_ne!(c.next().await.message().content, "is parked");
        }
        let routed = c.next().await;
        assert_eq!((&*routed.message().content, &*routed.envelope().destination), (&b"is parked"[..], "c"));
        assert!(refusal(lab.rename("a", "b").await).contains("still leads to the node \"c\""));
    });
}

#[test]
fn a_removal_suspends_and_a_rollback_restores() {
    for name in ["b", "renamed"] {
        with_mesh("a-b", async move |lab| {
            lab.client.mailbox("b").subscribe("news").await.unwrap();
            let whole = lab.rename("b", name).await.unwrap();
            let a = lab.start("a").await;
            a.engine.send(name, "0").await.unwrap();
            lab.apply(MESH, "a").await.unwrap();
            a.engine.send(name, "1").await.unwrap();
            for receiver in [format!("lab/{name}"), name.into()] {
                lab.client.mailbox("shop").send(receiver, "2").await.unwrap();
            }
            a.engine.route(name, "3", None).await.unwrap();
            assert_eq!(lab.client.mailbox("a").publish("news", "missed").await.unwrap().missed, 1);
            sleep(MINUTE).await;
            assert_eq!(lab.depths().await, ["a 1", "b 4"]);
            assert!(refusal(lab.apply(MESH, "a-b").await).contains("would take over the mail"));

            lab.client.topology().rollback(whole).await.unwrap();
            let mut b = lab.start(name).await;
            for content in ["0", "1", "2", "2", "3"] {
                assert_eq!(b.next().await.message().content, content);
            }
            assert_eq!(lab.client.mailbox("a").publish("news", "4").await.unwrap().subscribers, 1);
        });
    }
}

#[test]
fn a_new_node_takes_over_no_mailbox_that_is_in_use() {
    with_mesh("a", async |lab| {
        let a = lab.start("a").await;
        lab.client.mailbox("shop").send("billing", "an order").await.unwrap();
        lab.client.mailbox("audit").subscribe("orders.>").await.unwrap();
        a.engine.send("early", "for the node to come").await.unwrap();
        lab.apply(MESH, "a audit billing early").await.unwrap();
        let addresses: Vec<String> = lab.health().await.nodes.into_iter().map(|node| node.address).collect();
        assert_eq!(addresses, ["a", "lab/audit", "lab/billing", "early"]);

        // Neither does a rename.
        lab.client.mailbox("shop").send("payroll", "secret").await.unwrap();
        lab.rename("early", "payroll").await.unwrap();
        lab.client.mailbox("shop").send("payroll", "secret").await.unwrap();
        assert_eq!(lab.depths().await, ["billing 1", "early 1", "payroll 2"]);
    });
}

#[test]
fn no_change_leads_a_name_away_from_its_mail() {
    with_mesh("a-b", async |lab| {
        lab.client.mailbox("shop").send("lab/orders", "").await.unwrap();
        assert!(refusal(lab.apply(MESH, "a-b orders").await).contains("a mailbox in use"));
        assert!(refusal(lab.rename("b", "orders").await).contains("a mailbox in use"));
        let a = lab.start("a").await;
        a.engine.send("lab/late", "").await.unwrap();
        assert!(refusal(lab.apply(MESH, "a-b late").await).contains("a mailbox in use"));
        a.engine.send("early", "").await.unwrap();
        assert!(refusal(lab.rename("b", "early").await).contains("mail already waits"));

        let with_alias = lab.rename("b", "pay").await.unwrap();
        lab.rename("b", "c").await.unwrap();
        lab.client.mailbox("shop").send("pay", "").await.unwrap();
        lab.client.topology().rollback(with_alias).await.unwrap();
        lab.client.mailbox("shop").send("pay", "").await.unwrap();
        assert_eq!(lab.depths().await, ["early 1", "lab/late 1", "lab/orders 1", "pay 2"]);
    });
}

#[test]
fn no_other_node_gets_the_mail_of_a_removed_one() {
    with_mesh("a-b a-c", async |lab| {
        let [a, c] = lab.start_all(["a", "c"]).await;
        let id = a.engine.route("b", "", None).await.unwrap();
        lab.apply(MESH, "a-c").await.unwrap();
        lab.rename("c", "b").await.unwrap();
        drop(c);
        let namesake = lab.start("b").await;
        sleep(MINUTE).await;
        assert!(namesake.handled.is_empty());
        assert_eq!(lab.client.messages().trace(&id).await.unwrap().fates[0].state, "parked");

        let topology = lab.client.topology();
        topology.delete_mesh(&topology.mesh_by_name(MESH).await.unwrap().value.id).await.unwrap();
        lab.apply("other", "a c").await.unwrap();
        let addresses: Vec<_> =
            topology.health("other").await.unwrap().nodes.into_iter().map(|node| node.address).collect();
        assert_eq!(addresses[0], "other/a");
    });
}

#[test]
fn the_former_name_of_a_mesh_still_leads_to_it() {
    with_mesh("a", async |lab| {
        lab.client.mailbox("archive").subscribe("lab/news").await.unwrap();
        let topology = lab.client.topology();
        let mesh_id = topology.mesh_by_name(MESH).await.unwrap().value.id;
        for name in ["second", "third"] {
            let change = MeshChange { name: Some(name.into()), ..MeshChange::default() };
            topology.modify_mesh(&mesh_id, change, None).await.unwrap();
        }
        lab.client.mailbox("a").publish("news", "").await.unwrap();
        for name in ["lab/a", "second/a", "third/a"] {
            lab.client.mailbox("shop").send(name, "").await.unwrap();
        }
        assert_eq!(lab.depths().await, ["a 3", "archive 1"]);
    });
}

#[test]
fn a_mesh_cannot_take_the_name_that_is_in_the_addresses_of_another() {
    with_mesh("a", async |lab| {
        let topology = lab.client.topology();
        let rename = async |mesh: &str, name: &str| {
            let change = MeshChange { name: Some(name.into()), ..MeshChange::default() };
            topology.modify_mesh(&topology.mesh_by_name(mesh).await.unwrap().value.id, change, None).await
        };
        lab.apply("blue", "a").await.unwrap();
        lab.apply("green", "a").await.unwrap();
        rename("blue", "retired").await.unwrap();
        assert!(refusal(rename("green", "blue").await).contains("the address of a node in another mesh"));
    });
}

#[test]
fn the_name_of_a_mesh_opens_no_subject() {
    with_mesh("a", async |lab| {
        let site = lab.restricted_to("a").await;
        let grant =
            async |rule: &str| lab.client.policy().add_grant("service/billing", rule.parse().unwrap(), "", None).await;
        grant("read messages:subject/invoices").await.unwrap();
        site.mailbox("a").subscribe("invoices").await.unwrap();
        assert_eq!(lab.client.mailbox("shop").publish("lab/invoices", "").await.unwrap().missed, 1);
        grant("read messages:subject/lab/invoices").await.unwrap();
        assert_eq!(lab.client.mailbox("shop").publish("lab/invoices", "").await.unwrap().subscribers, 1);
    });
}

#[test]
fn the_right_to_change_the_topology_gives_no_access_to_mail() {
    with_mesh("a-b", async |lab| {
        let client = lab.restricted_to("mine").await;
        lab.client.policy().add_grant("service/billing", "write topology".parse().unwrap(), "", None).await.unwrap();
        lab.client.mailbox("shop").send("b", "secret").await.unwrap();
        let rename = async |node: &str, name: &str| {
            let node = client.topology().node_by_name(node).await.unwrap().value;
            let change = NodeChange { name: Some(name.into()), ..NodeChange::default() };
            client.topology().modify_node(&node.mesh_id, &node.id, change).await
        };
        assert!(matches!(rename("a", "payroll").await, Err(Error::PermissionDenied(_))));
        rename("b", "mine").await.unwrap();
        assert!(matches!(client.mailbox("mine").receive(1, Default::default()).await, Err(Error::PermissionDenied(_))));
    });
}

#[test]
fn names_and_subjects_cross_a_border_only_with_the_name_of_the_mesh() {
    with_mesh("a-vault", async |lab| {
        lab.apply("staging", "a-b").await.unwrap();
        for (mailbox, subject) in [("vault", "news"), ("a", "staging/news"), ("b", "news"), ("archive", "news")] {
            lab.client.mailbox(mailbox).subscribe(subject).await.unwrap();
        }
        let engine = lab.client.engine("staging", "a").join().await.unwrap();
        assert!(refusal(engine.send("vault", "").await).contains("write lab/vault"));
        engine.publish("news", "").await.unwrap();
        assert_eq!(lab.depths().await, ["a 1", "archive 1", "b 1"]);

        engine.send("lab/vault", "").await.unwrap();
        assert_eq!(engine.publish("lab/news", "").await.unwrap().subscribers, 1);
        assert_eq!(lab.depths().await, ["a 1", "archive 1", "b 1", "vault 2"]);
        assert_eq!(lab.client.mailbox("shop").publish("news", "").await.unwrap().subscribers, 3);

        lab.client.mailbox("a").send("staging/a", "").await.unwrap();
        assert_eq!(engine.receive().await.unwrap().unwrap().message().from, "lab/a");
    });
}

#[test]
fn a_rollback_changes_one_mesh_and_keeps_its_join_key() {
    with_mesh("a", async |lab| {
        let topology = lab.client.topology();
        let mesh_id = topology.mesh_by_name(MESH).await.unwrap().value.id;
        topology.modify_mesh(&mesh_id, MeshChange::default(), Some("the key that leaks".into())).await.unwrap();
        let before = lab.apply("staging", "x").await.unwrap();
        lab.apply("staging", "x-y").await.unwrap();
        lab.apply(MESH, "a-b").await.unwrap();
        topology.modify_mesh(&mesh_id, MeshChange::default(), Some("its replacement".into())).await.unwrap();

        assert!(refusal(topology.rollback(before).await).contains("lab, staging"));
        // The node and its route. The mesh differs only in its key.
        assert_eq!(topology.rollback_mesh(MESH, before).await.unwrap().edits.len(), 2);
        assert_eq!(lab.health().await.nodes.len(), 1);
        assert_eq!(topology.health("staging").await.unwrap().nodes.len(), 2);
    });
}

#[test]
fn an_engine_has_the_subscriptions_that_it_declared_last() {
    with_mesh("a", async |lab| {
        let run_with = async |subjects: &[&str]| {
            let engine = lab.client.engine(MESH, "a").runner(EngineOptions::default()).unwrap();
            subjects.iter().for_each(|subject| engine.subscribe(*subject));
            let stop = async {
                engine.ready().await.unwrap();
                engine.stop();
            };
            assert_eq!(tokio::join!(engine.run(async |_| Ok(())), stop).0.unwrap(), StopReason::Stopped);
            let stored = lab.client.mailbox("a").all_subscriptions().await.unwrap();
            stored.into_iter().map(|subscription| subscription.subject).collect::<Vec<_>>()
        };
        lab.client.mailbox("a").subscribe("manual").await.unwrap();
        assert_eq!(run_with(&["kept", "old"]).await, ["kept", "manual", "old"]);
        sleep(MINUTE).await;
        assert_eq!(lab.client.mailbox("shop").publish("kept", "").await.unwrap().subscribers, 1);
        assert_eq!(run_with(&["kept", "new"]).await, ["kept", "manual", "new"]);
    });
}
