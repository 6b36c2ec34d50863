//! Tests of `mailbox` that transcripts cannot cover: interruptions, transactions, and the order of columns.

use std::{io, process::Stdio};

use meshstore::client::mailbox::{Mail, Mailbox};
use meshstore_test_support::processes::{Cluster, Settings, binary, until};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::pipes::shell;

fn receive_into(cluster: &Cluster, output: impl Into<Stdio>) -> Child {
    let mut command = Command::new(binary());
    command.env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(","));
    command.args(["mailbox", "receive", "inbox", "--max", "2", "--claim", "1h", "--ack"]);
    command.stdin(Stdio::null()).stdout(output).kill_on_drop(true).spawn().unwrap()
}

async fn claimed(mailbox: &Mailbox) -> u64 {
    mailbox.status().await.unwrap().claimed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receive_that_cannot_print_releases_its_messages() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let client = cluster.client();
    let mailbox = client.mailbox("inbox");
    // Larger than a pipe's buffer.
    let message = Mail::new("sender", "inbox", "x".repeat(200_000));
    client.mailboxes().commit_mail(vec![message; 2]).await.unwrap();

    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    assert_eq!(receive_into(&cluster, writer).wait().await.unwrap().code(), Some(0));
    assert_eq!(claimed(&mailbox).await, 0);

    let (_unread, writer) = io::pipe().unwrap();
    let mut blocked = receive_into(&cluster, writer);
    until("the messages are claimed", async || (claimed(&mailbox).await == 2).then_some(())).await;
    kill_process(Pid::from_raw(blocked.id().unwrap().cast_signed()).unwrap(), Signal::INT).unwrap();
    assert_eq!(blocked.wait().await.unwrap().code(), Some(130));
    assert_eq!(claimed(&mailbox).await, 0);
    assert_eq!(mailbox.next().await.unwrap().delivery_count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn options_reach_the_message_or_are_refused() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    for (script, code, part) in [
        (
            "m mailbox send --from a --to b --origin o --reply-to r --correlation-id c --header 'k=v=w' x; m mailbox receive b",
            0,
            "origin          o\nreply to        r\ncorrelation id  c\nheader          k=v=w\ncontent         x",
        ),
        ("m mailbox send --from a --to later --delay 1h x; m mailbox show later --json", 0, "\"delayed\":1"),
        ("m mailbox list --csv", 0, "mailbox,claimed,dead_letters,delayed,depth,oldest_age_ms,ready,blocked,discarded"),
        (
            "m mailbox subscribe s news; t=$(m kv begin); m mailbox publish --transaction $t --from a --subject news x
             m mailbox receive s || m kv commit $t; m mailbox receive s",
            0,
            "none is ready for s",
        ),
        ("m mailbox send --from a --to b --header k x", 2, "a name, an equals sign and a value"),
        ("m mailbox send --from a --to b --ttl 0s x", 2, "at least 1ms"),
        ("m mailbox publish --from a --subject 'news.*' x", 2, "subject"),
        ("m mailbox purge ''", 2, "must not be empty"),
        ("m mailbox unsubscribe s other", 3, "subscription not found"),
    ] {
        let (actual_code, output) = shell(&cluster, home.path(), script);
        assert!(actual_code == code && output.contains(part), "{script}: {actual_code}: {output}");
    }
}
