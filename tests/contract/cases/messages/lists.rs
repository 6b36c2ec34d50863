//! Lists of messages: by sender, receiver, pair and time.

use meshstore::{
    Client,
    client::{Message, MessageFilter, PageRequest},
    proto::v1::{self, mesh_client::MeshClient},
};
use meshstore_api::limits;
use prost::Message as _;

use super::single::message;
use crate::contract::cases::{cases, invalid_field, leader, unique};

async fn store_each(client: &Client, messages: &[Message]) {
    for message in messages {
        client.messages().store(message.clone()).await.unwrap();
    }
}

/// The ids of the listed messages that begin with `prefix`, without it. The others belong to other cases.
async fn ids(client: &Client, prefix: &str, filter: MessageFilter) -> Vec<String> {
    let messages = client.messages().list_all(filter).await.unwrap();
    messages.iter().filter_map(|stored| stored.value.id.strip_prefix(prefix).map(Into::into)).collect()
}

fn from(name: &str) -> MessageFilter {
    MessageFilter { from: Some(name.into()), ..MessageFilter::default() }
}

fn to(name: &str) -> MessageFilter {
    MessageFilter { to: Some(name.into()), ..MessageFilter::default() }
}

fn pair(sender: &str, receiver: &str) -> MessageFilter {
    MessageFilter { from: Some(sender.into()), to: Some(receiver.into()), ..MessageFilter::default() }
}

async fn a_list_is_in_order_of_time_then_id(client: &Client) {
    let prefix = unique("order");
    let at = |id: &str, time| message(&format!("{prefix}{id}"), &prefix, "b", time);
    let messages = [
        at("now", 0),
        at("b", 5),
        at("a", 5),
        at("aa", 5),
        at("before", -1),
        at("last", i64::MAX),
        at("first", i64::MIN),
        at("far", 1 << 40),
        at("long-ago", -(1 << 40)),
    ];
    store_each(client, &messages).await;
    let expected = ["first", "long-ago", "before", "now", "a", "aa", "b", "far", "last"];
    assert_eq!(ids(client, &prefix, from(&prefix)).await, expected);
    assert_eq!(ids(client, &prefix, pair(&prefix, "b")).await, expected);
    assert_eq!(ids(client, &prefix, MessageFilter::default()).await, expected);
    let listed = client.messages().list_all(from(&prefix)).await.unwrap();
    assert_eq!(listed[3].value, messages[0]);
    assert_eq!(listed[3], client.messages().get(&messages[0].id).await.unwrap());
}

async fn sender_receiver_and_pair_select(client: &Client) {
    let p = unique("select");
    let x = format!("{p}x");
    let y = format!("{p}y");
    let numbered = |n: usize, from: &str, to: &str| message(&format!("{p}{n}"), from, to, n as i64);
    let messages = [numbered(1, &x, &y), numbered(2, &y, &x), numbered(3, &x, &x), numbered(4, &x, &y)];
    store_each(client, &messages).await;
    assert_eq!(ids(client, &p, from(&x)).await, ["1", "3", "4"]);
    assert_eq!(ids(client, &p, from(&y)).await, ["2"]);
    assert_eq!(ids(client, &p, to(&x)).await, ["2", "3"]);
    assert_eq!(ids(client, &p, to(&y)).await, ["1", "4"]);
    assert_eq!(ids(client, &p, pair(&x, &y)).await, ["1", "4"]);
    assert_eq!(ids(client, &p, pair(&y, &y)).await, [""; 0]);
    assert_eq!(ids(client, &p, from(&format!("{p}nobody"))).await, [""; 0]);
    assert_eq!(ids(client, &p, MessageFilter::default()).await, ["1", "2", "3", "4"]);
}

async fn time_bounds_are_half_open(client: &Client) {
    let p = unique("bounds");
    let times = [-2, -1, 0, 1, 255, 256];
    let messages: Vec<_> = times.iter().map(|time| message(&format!("{p}{time}"), &p, &p, *time)).collect();
    store_each(client, &messages).await;
    for filter in [MessageFilter::default(), from(&p), to(&p), pair(&p, &p)] {
        let between =
            async |since, until| ids(client, &p, MessageFilter { since, until, ..filter.clone() }).await.join(" ");
        assert_eq!(between(None, None).await, "-2 -1 0 1 255 256");
        assert_eq!(between(Some(0), None).await, "0 1 255 256");
        assert_eq!(between(None, Some(0)).await, "-2 -1");
        assert_eq!(between(Some(-1), Some(256)).await, "-1 0 1 255");
        assert_eq!(between(Some(1), Some(2)).await, "1");
        assert_eq!(between(Some(1), Some(1)).await, "");
        assert_eq!(between(Some(2), Some(1)).await, "");
        assert_eq!(between(Some(i64::MIN), Some(i64::MAX)).await, "-2 -1 0 1 255 256");
        assert_eq!(between(Some(i64::MAX), Some(i64::MIN)).await, "");
        assert_eq!(between(Some(257), None).await, "");
    }
}

async fn names_with_a_common_prefix_stay_distinct(client: &Client) {
    let p = unique("alike");
    let names: Vec<String> =
        ["", "a", "ab", "a\0", "a\0\u{1}", "a\u{1}"].iter().map(|name| format!("{p}{name}")).collect();
    for (n, sender) in names.iter().enumerate() {
        for (m, receiver) in names.iter().enumerate() {
            client.messages().store(message(&format!("{p}{n}{m}"), sender, receiver, 1)).await.unwrap();
        }
    }
    let expected = |select: &dyn Fn(usize) -> (usize, usize)| -> Vec<String> {
        (0..names.len()).map(select).map(|(n, m)| format!("{n}{m}")).collect()
    };
    for (n, sender) in names.iter().enumerate() {
        assert_eq!(ids(client, &p, from(sender)).await, expected(&|m| (n, m)), "from {sender:?}");
        assert_eq!(ids(client, &p, to(sender)).await, expected(&|m| (m, n)), "to {sender:?}");
        for (m, receiver) in names.iter().enumerate() {
            assert_eq!(ids(client, &p, pair(sender, receiver)).await, [format!("{n}{m}")]);
        }
    }
}

async fn a_delete_takes_the_message_off_every_list(client: &Client) {
    let p = unique("delete");
    store_each(client, &[message(&format!("{p}1"), &p, &p, 1), message(&format!("{p}2"), &p, &p, 2)]).await;
    client.messages().delete(&format!("{p}1")).await.unwrap();
    for filter in [MessageFilter::default(), from(&p), to(&p), pair(&p, &p)] {
        assert_eq!(ids(client, &p, filter.clone()).await, ["2"], "{filter:?}");
    }
}

async fn an_overwrite_moves_the_message_between_lists(client: &Client) {
    let p = unique("move");
    let x = format!("{p}x");
    let y = format!("{p}y");
    let id = format!("{p}1");
    store_each(client, &[message(&id, &x, &x, 1)]).await;
    let delivery = client.mailbox(&x).next().await.unwrap();
    delivery.commit(vec![message(&id, &y, &y, 2).into()], Default::default()).await.unwrap();
    for gone in [from(&x), to(&x), pair(&x, &x), pair(&x, &y), MessageFilter { until: Some(2), ..from(&y) }] {
        assert_eq!(ids(client, &p, gone.clone()).await, [""; 0], "{gone:?}");
    }
    for matching in
        [MessageFilter::default(), from(&y), to(&y), pair(&y, &y), MessageFilter { since: Some(2), ..from(&y) }]
    {
        assert_eq!(ids(client, &p, matching.clone()).await, ["1"], "{matching:?}");
    }
}

async fn pages_show_one_revision_while_others_write(client: &Client) {
    let p = unique("stable");
    let messages: Vec<_> = (0..6).map(|n| message(&format!("{p}{n}"), &p, &p, n)).collect();
    store_each(client, &messages).await;
    let list = async |cursor| client.messages().list(from(&p), PageRequest { limit: 2, cursor }).await.unwrap();
    let mut page = list(String::new()).await;
    let revision = page.revision;
    // Adds, deletes, changes and moves messages before and after the position of the cursor.
    store_each(client, &[message(&format!("{p}x"), &p, &p, 0), message(&format!("{p}y"), &p, &p, 4)]).await;
    client.messages().delete(&messages[3].id).await.unwrap();
    client.messages().store(Message { content: "changed".into(), ..messages[4].clone() }).await.unwrap();
    client.messages().delete(&messages[5].id).await.unwrap();
    client.messages().store(message(&messages[5].id, "elsewhere", "elsewhere", 5)).await.unwrap();
    let mut seen = Vec::new();
    loop {
        assert_eq!(page.revision, revision);
        assert!(page.items.len() <= 2);
        seen.extend(page.items.into_iter().map(|stored| stored.value));
        if page.next_cursor.is_empty() {
            break;
        }
        page = list(page.next_cursor).await;
    }
    assert_eq!(seen, messages);
    assert_eq!(ids(client, &p, from(&p)).await, ["0", "x", "1", "2", "4", "y"]);
}

async fn a_foreign_cursor_is_refused(client: &Client) {
    let p = unique("foreign");
    store_each(client, &[message(&format!("{p}1"), &p, &p, 1), message(&format!("{p}2"), &p, &p, 2)]).await;
    let list = async |filter, cursor| client.messages().list(filter, PageRequest { limit: 1, cursor }).await;
    let cursor = list(from(&p), String::new()).await.unwrap().next_cursor;
    assert_eq!(list(from(&p), cursor.clone()).await.unwrap().items[0].value.id, format!("{p}2"));
    let others = [
        MessageFilter::default(),
        to(&p),
        pair(&p, &p),
        from("another"),
        MessageFilter { since: Some(0), ..from(&p) },
        MessageFilter { until: Some(9), ..from(&p) },
    ];
    for other in others {
        assert_eq!(invalid_field(list(other.clone(), cursor.clone()).await), "cursor", "{other:?}");
    }
    assert_eq!(invalid_field(list(from(&p), "nonsense".into()).await), "cursor");
    let state = client.state().list("", PageRequest { limit: 1, cursor }).await;
    assert_eq!(invalid_field(state), "cursor");
}

async fn filters_are_checked(client: &Client) {
    let list =
        async |filter, limit| client.messages().list(filter, PageRequest { limit, ..PageRequest::default() }).await;
    for wrong in ["", &"x".repeat(limits::ID_BYTES + 1)] {
        assert_eq!(invalid_field(list(from(wrong), 1).await), "from");
        assert_eq!(invalid_field(list(to(wrong), 1).await), "to");
        assert_eq!(invalid_field(list(pair("a", wrong), 1).await), "to");
    }
    assert_eq!(invalid_field(list(MessageFilter::default(), 1_001).await), "limit");
}

/// A response is limited to the message size of gRPC, and may have fewer items than requested. The client then continues until it
/// has as many as requested.
async fn a_list_honours_its_limit_however_large_the_messages_are(client: &Client) {
    let p = unique("heavy");
    for n in 0..6 {
        let content = vec![0; limits::VALUE_BYTES].into();
        client.messages().store(Message { content, ..message(&format!("{p}{n}"), &p, &p, n) }).await.unwrap();
    }
    let mut wire = MeshClient::new(leader(client).await);
    let page = Some(v1::PageRequest { limit: 5, cursor: String::new() });
    let request = v1::ListMessagesRequest { from: Some(p.clone()), page, ..v1::ListMessagesRequest::default() };
    let response = wire.list_messages(request).await.unwrap().into_inner();
    assert!(
        response.header.unwrap().ended_early && response.messages.len() == 3,
        "{} messages",
        response.messages.len()
    );
    assert!(response.encoded_len() <= 4 << 20, "no more than clients take by default");
    let first = client.messages().list(from(&p), PageRequest { limit: 5, cursor: String::new() }).await.unwrap();
    assert_eq!(first.items.len(), 5);
    let rest = PageRequest { limit: 5, cursor: first.next_cursor };
    assert_eq!(client.messages().list(from(&p), rest).await.unwrap().items.len(), 1);
    assert_eq!(ids(client, &p, from(&p)).await, ["0", "1", "2", "3", "4", "5"]);
    for n in 0..6 {
        client.messages().delete(&format!("{p}{n}")).await.unwrap();
    }
}

cases! {
    real_time:
    a_list_is_in_order_of_time_then_id,
    sender_receiver_and_pair_select,
    time_bounds_are_half_open,
    names_with_a_common_prefix_stay_distinct,
    a_delete_takes_the_message_off_every_list,
    an_overwrite_moves_the_message_between_lists,
    pages_show_one_revision_while_others_write,
    a_foreign_cursor_is_refused,
    filters_are_checked,
    a_list_honours_its_limit_however_large_the_messages_are,
}
