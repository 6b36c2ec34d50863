//! An example of the fixture: a job is run again after an error. Does the customer get two bills?

use std::time::Duration;

use meshstore::{Client, Result, client::mailbox::Mail};

async fn bill_naively(client: &Client, order: &str) -> Result<()> {
    client.mailbox("shop").send("billing", order.to_owned()).await.map(drop)
}

async fn bill_once(client: &Client, order: &str) -> Result<()> {
    let bill = Mail::new("shop", "billing", order.to_owned()).with_dedup_key(order);
    client.mailboxes().commit_mail(vec![bill]).await.map(drop)
}

async fn bills_after_a_lost_response(bill: impl AsyncFn(&Client, &str) -> Result<()>) -> usize {
    // In your tests: meshstore::testing::Cluster::start(3)
    let cluster = super::start(&[]);
    let client = cluster.client();

    cluster.drop_answers("all", 100);
    let error = bill(&client.clone().with_deadline(Duration::from_secs(5)), "order 17").await.unwrap_err();
    assert!(error.may_have_applied());
    cluster.heal();
    bill(&client, "order 17").await.unwrap();

    client.mailbox("billing").receive(10, Duration::ZERO).await.unwrap().len()
}

#[tokio::test]
async fn the_naive_program_bills_twice() {
    assert_eq!(bills_after_a_lost_response(bill_naively).await, 2);
}

#[tokio::test]
async fn the_correct_program_bills_once() {
    assert_eq!(bills_after_a_lost_response(bill_once).await, 1);
}
