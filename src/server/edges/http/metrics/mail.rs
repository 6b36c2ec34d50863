//! The metrics of mail: totals on every node, and on the leader a bounded number of single mailboxes.

use std::{collections::BTreeMap, time::Duration};

use meshstore_domain::mesh::mailbox::{self, metered::Metered};
use meshstore_node::Node;
use meshstore_platform::metrics::{Text, label};

use super::{counters, gauges};
use crate::{execution::blocking, services};

pub(super) fn write(node: &Node, text: &mut Text) {
    write_totals(node, text);
    write_queues(node, text);
}

fn write_totals(node: &Node, text: &mut Text) {
    let totals = blocking(|| mailbox::status::totals(&node.local_view()?, services::mailbox::now(node), |_| true));
    let totals = totals.ok().flatten().unwrap_or_default();
    text.head("mailbox_messages", "gauge", "Messages in all mailboxes, by their state.");
    let by_state = [
        ("ready", totals.ready),
        ("claimed", totals.claimed),
        ("delayed", totals.delayed),
        ("dead", totals.dead_letters),
    ];
    for (state, count) in by_state {
        text.value("mailbox_messages", &format!("state=\"{state}\""), count);
    }
    let rows = [
        ("mailboxes", "Mailboxes that have messages.", totals.mailboxes),
        ("mailbox_max_depth", "The most messages in one mailbox, without dead letters.", totals.max_depth),
    ];
    gauges(text, rows);
    text.seconds(
        "mailbox_oldest_age_seconds",
        "How long ago the oldest ready or claimed message arrived.",
        totals.oldest_age_ms,
    );
    let rows = [
        ("mailbox_dropped_total", "Messages deleted because their mailbox was full.", totals.discarded.dropped),
        (
            "mailbox_expired_total",
            "Messages deleted because they expired or exceeded a maximum age.",
            totals.discarded.expired,
        ),
        ("mailbox_missed_total", "Publications not stored for a subscriber.", totals.discarded.missed),
    ];
    counters(text, rows);
}

pub(super) fn seconds(milliseconds: u64) -> f64 {
    Duration::from_millis(milliseconds).as_secs_f64()
}

fn write_queues(node: &Node, text: &mut Text) {
    let now = services::mailbox::now(node);
    let activity = node.watches().queues().activity(&[]);
    let activity: BTreeMap<_, _> =
        activity.map(|(name, seen)| (String::from_utf8_lossy(&name).into_owned(), seen)).collect();
    let traffic =
        activity.iter().map(|(name, seen)| (name.clone(), seen.deliveries.per_second().ceil() as u64)).collect();
    let choose = || mailbox::metered::choose(&node.local_view()?, now, &traffic);
    let chosen = node.leads().and_then(|_| blocking(choose).ok()).unwrap_or_default();
    let labelled: Vec<(String, &Metered)> =
        chosen.iter().map(|one| (label("mailbox", &one.status.mailbox), one)).collect();

    let mut gauge = |name: &str, help: &str, value: &dyn Fn(&Metered) -> Option<f64>| {
        text.head(name, "gauge", help);
        for (labels, value) in labelled.iter().filter_map(|(labels, one)| Some((labels, value(one)?))) {
            text.value(name, labels, value);
        }
    };
    gauge("queue_depth", "Messages in a mailbox, without dead letters.", &|one| Some(one.status.depth() as f64));
    gauge("queue_parked", "Messages in a mailbox that wait for a path.", &|one| Some(one.parked as f64));
    gauge("queue_dead_letters", "Dead letters in a mailbox.", &|one| Some(one.status.dead_letters as f64));
    gauge(
        "queue_oldest_age_seconds",
        "How long ago the oldest ready or claimed message of a mailbox arrived.",
        &|one| Some(seconds(one.status.oldest_age_ms)),
    );
    gauge("queue_loss_age_seconds", "How long ago a mailbox last dropped a message or missed a publication.", &|one| {
        one.lost_at_ms.map(|at_ms| seconds(now.wall_ms.saturating_sub(at_ms)))
    });

    text.head("queue_discarded_total", "counter", "Messages that a mailbox has discarded, by cause.");
    for (labels, Metered { status, .. }) in &labelled {
        let discarded = status.discarded;
        for (cause, count) in
            [("dropped", discarded.dropped), ("expired", discarded.expired), ("missed", discarded.missed)]
        {
            text.value("queue_discarded_total", &format!("{labels},cause=\"{cause}\""), count);
        }
    }
    let consumed = || labelled.iter().filter_map(|(labels, one)| Some((labels, activity.get(&one.status.mailbox)?)));
    text.head(
        "queue_redeliveries_total",
        "counter",
        "Deliveries from a mailbox of messages that were delivered before.",
    );
    for (labels, seen) in consumed() {
        text.value("queue_redeliveries_total", labels, seen.redeliveries.total);
    }
    text.head("queue_delivery_seconds", "summary", "Time from the arrival of a message to its first delivery.");
    for (labels, seen) in consumed() {
        text.value("queue_delivery_seconds_sum", labels, seconds(seen.waited_ms.total));
        text.value("queue_delivery_seconds_count", labels, seen.deliveries.total - seen.redeliveries.total);
    }
}
