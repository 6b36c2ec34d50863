//! Commands that run until they are stopped, or that start other programs. `transcripts` tests the other commands.

use std::{fs, net::TcpListener, process::Stdio, time::Duration};

use meshstore::testing::Cluster;
use meshstore_test_support::processes::{binary, json, run, text, until};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    process::{Child, Command},
    time::timeout,
};

use crate::cluster::support::fixture;

fn start(cluster: &Cluster, arguments: &[&str]) -> Child {
    let mut command = Command::new(binary());
    command.env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(",")).args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

async fn line(from: &mut BufReader<impl AsyncRead + Unpin>) -> String {
    let mut line = String::new();
    timeout(Duration::from_secs(60), from.read_line(&mut line)).await.unwrap().unwrap();
    line
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_kept_alive_through_an_outage_until_it_is_revoked_or_interrupted() {
    let cluster = fixture::start(1, &[]);
    let leases = cluster.client().leases();
    let id = leases.grant_only(Duration::from_secs(9), None).await.unwrap();
    let keep = ["lease", "keep-alive", &id.to_string(), "--forever", "--timeout", "1s"];
    let mut keeping = start(&cluster, &keep);
    let mut interrupted = start(&cluster, &keep);
    let mut out = BufReader::new(keeping.stdout.take().unwrap());
    let mut notes = BufReader::new(keeping.stderr.take().unwrap());
    let renewed = format!("lease {id} now ends in 9000 ms\n");
    let mut other = BufReader::new(interrupted.stdout.take().unwrap());
    assert_eq!([line(&mut out).await, line(&mut other).await], [renewed.as_str(); 2]);
    kill_process(Pid::from_raw(interrupted.id().unwrap().try_into().unwrap()).unwrap(), Signal::INT).unwrap();
    assert!(interrupted.wait().await.unwrap().success());

    cluster.kill(1);
    assert!(line(&mut notes).await.starts_with("the renewal has failed, trying again"));
    cluster.heal();
    assert_eq!(line(&mut out).await, renewed);
    leases.revoke(id).await.unwrap();
    assert_eq!(keeping.wait().await.unwrap().code(), Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_from_an_etcd_that_hangs_ends_at_its_timeout() {
    let cluster = fixture::start(1, &[]);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let import = ["etcd", "import", &silent.local_addr().unwrap().to_string(), "--timeout", "3s"];
    let output = start(&cluster, &import).wait_with_output().await.unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("no response within 3000 ms"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_waiter_prints_the_current_holder() {
    let cluster = fixture::start(1, &[]);
    let guard = cluster.client().lock("deploy").acquire(Duration::from_secs(30)).await.unwrap();
    let mut waiting = start(&cluster, &["lock", "deploy", "--wait", "2m", "--", "true"]);
    let notice = line(&mut BufReader::new(waiting.stderr.take().unwrap())).await;
    assert!(notice.starts_with("waiting for the lock deploy: anonymous holds it since"), "{notice}");
    guard.release().await.unwrap();
    assert!(waiting.wait().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_passes_changes_to_its_command_as_data() {
    let cluster = fixture::start(1, &[]);
    let home = tempfile::tempdir().unwrap();
    let state = cluster.client().state();
    let seen = home.path().join("seen");
    state.put("a $(exit 9)", "`exit 9`; \"").await.unwrap();
    state.put("b large", vec![b'x'; 500_000]).await.unwrap();
    state.put("c nul", "a\0b").await.unwrap();
    let script = r#"echo "$MESHSTORE_WATCH_KEY|${MESHSTORE_WATCH_VALUE-unset}|$(tr -cd x | wc -c)" >>"$0""#;
    let watch = async |options: &[&str]| {
        let command = ["--current", "--count", "3", "--", "sh", "-c", script, text(&seen)];
        start(&cluster, &[&["watch", "state"], options, &command].concat()).wait_with_output().await.unwrap()
    };
    state.put("d binary", vec![0xff]).await.unwrap();
    for options in [&["--all"], &["c nul"], &["d binary"]] {
        let output = watch(options).await;
        assert_eq!(output.status.code(), Some(5), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("--no-value --current"), "{output:?}");
    }
    assert_eq!(fs::read_to_string(&seen).unwrap(), "a $(exit 9)|`exit 9`; \"|3\n", "only the value that fits");
    fs::remove_file(&seen).unwrap();
    let output = watch(&["--no-value"]).await;
    assert!(output.status.success(), "{output:?}");
    assert_eq!(fs::read_to_string(&seen).unwrap(), "a $(exit 9)|unset|3\nb large|unset|500000\nc nul|unset|0\n");

    // The child command keeps the pipe open until it exits.
    let mut watching = start(
        &cluster,
        &["watch", "state", "a $(exit 9)", "--current", "--", "sh", "-c", "echo runs >&2; exec sleep 600"],
    );
    let mut stderr = BufReader::new(watching.stderr.take().unwrap());
    assert_eq!(line(&mut stderr).await, "runs\n");
    watching.kill().await.unwrap();
    assert_eq!(line(&mut stderr).await, "");

    // Scripts write `--` before a key that may begin with a minus.
    let endpoints = ["--endpoints", &cluster.endpoints()[0]];
    json(&[&endpoints[..], &["state", "put", "false", "a key"]].concat());
    let (code, out, _) =
        run(&[&endpoints[..], &["watch", "state", "--current", "--count", "1", "--", "false"]].concat());
    assert!(code == 0 && out.contains("= false  a key"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_of_a_watch_misses_no_deletion() {
    let cluster = fixture::start(1, &[]);
    let client = cluster.client();
    client.kv("live").set_json("gone", &1).await.unwrap();
    client.kv("other").set_json("new", &1).await.unwrap();
    let watch = |options: &[&str]| {
        let command = ["--json", "--", "sh", "-c", "echo $MESHSTORE_WATCH_EVENT $MESHSTORE_WATCH_KEY >&2"];
        start(&cluster, &[&["watch", "kv", "-n", "live"][..], options, &command[..]].concat())
    };
    let mut from_now = watch(&["--progress", "50ms"]);
    let mut with_content = watch(&["--current", "--count", "3"]);
    let mut progress = BufReader::new(from_now.stdout.take().unwrap());
    assert!(line(&mut progress).await.contains("progress"));
    let mut content = BufReader::new(with_content.stdout.take().unwrap());
    assert!(line(&mut content).await.contains("gone"));
    assert!(line(&mut content).await.contains("current"));
    json(&["--endpoints", &cluster.endpoints()[0], "kv", "namespace", "swap", "live", "other"]);

    let output = from_now.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("begin again with --current"), "{output:?}");
    let output = with_content.wait_with_output().await.unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains("deleted gone"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_benchmark_deletes_its_keys_unless_asked_to_keep_them() {
    let cluster = fixture::start(1, &[]);
    let state = cluster.client().state();
    state.put("bench/00000001", "of a user").await.unwrap();
    let keys = async || state.list_all("").await.unwrap().len();
    let bench = |more: &[&str]| {
        start(&cluster, &[&["bench", "--clients", "8", "--keys", "50", "--warm-up", "0"], more].concat())
    };

    assert!(bench(&["--op", "get", "--seconds", "1", "--keep"]).wait().await.unwrap().success());
    assert_eq!(keys().await, 52, "the keys, their marker, and the user's");
    assert!(bench(&["--op", "mixed", "--seconds", "1"]).wait().await.unwrap().success());
    assert_eq!(keys().await, 52, "a run leaves the keys of others alone");
    assert_eq!(state.delete_matching("meshstore-bench/*").await.unwrap(), 51);
    assert_eq!(state.get("bench/00000001").await.unwrap().value, "of a user");

    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let mut running = bench(&["--seconds", "600"]);
        until("its first keys", async || (keys().await > 1).then_some(())).await;
        kill_process(Pid::from_raw(running.id().unwrap().try_into().unwrap()).unwrap(), signal).unwrap();
        assert_eq!(running.wait().await.unwrap().code(), Some(code));
        assert_eq!(keys().await, 1);
    }
}
