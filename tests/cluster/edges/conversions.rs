//! The console's conversions of CSV and mongosh notation are not RPCs, but are subject to the same limits.

use serde_json::{Value, json};
use tonic::Code;

use super::{
    BYTES, Bench, FLOOD, SHARE,
    edge::{Caller, Edge, Written},
    flood, next,
};

/// The body of the response, whatever its status.
async fn convert(caller: &Caller, request: Written) -> String {
    String::from_utf8(caller.connect_with_window(1 << 20).await.send(request).await.into_body().await).unwrap()
}

async fn summary_of(caller: &Caller, file: &str) -> Value {
    let request = caller.conversion("import", &json!({"fileName": "a.csv", "limit": 0}), file.as_bytes());
    convert(caller, request).await.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn conversions_need_a_login_and_refuse_bad_input() {
    let bench = Bench::start().await;
    let stranger = bench.caller(Edge::Console, "nobody").await;
    for name in ["mongosh", "import", "export"] {
        let request = stranger.conversion(name, &json!({}), b"a").unfinished();
        assert_eq!(stranger.connect().await.send(request).await.end().await.code(), Code::Unauthenticated);
    }

    let caller = bench.caller(Edge::Console, "modest").await;
    let mongosh = |content: &[u8]| caller.conversion("mongosh", &json!({"field": "filter"}), content);
    let export =
        |separator: &str, content: &[u8]| caller.conversion("export", &json!({"separator": separator}), content);
    assert_eq!(convert(&caller, mongosh(b"{price: 1.10}")).await, r#"{"price":1.10}"#);
    assert_eq!(
        convert(&caller, export(";", b"{\"a\":1.10}\n{\"b\":\"=1\"}\n")).await,
        "\u{feff}a;b\r\n1,10;\r\n;'=1\r\n"
    );
    for (request, reason) in [
        (mongosh(b"{a: b}"), "invalid filter: line 1, column 5: b is not a value"),
        (mongosh(b"\xff"), "must be UTF-8"),
        (mongosh(&vec![b' '; 2 << 20]), "must be at most 2 MiB long"),
        (mongosh(b"").with_body(b"{}".into()), "must begin with a line of JSON"),
        (caller.conversion("import", &json!({"limit": "all"}), b""), "limit"),
        (export("x", b"{}"), "must be a comma, a semicolon or a tab"),
        (export(",", b"[]"), "not a JSON object"),
    ] {
        let status = caller.connect().await.send(request).await.end().await;
        assert!(status.code() == Code::InvalidArgument && status.message().contains(reason), "{reason}: {status}");
    }
    for (file, reason) in
        [("a,b\n1\n", "line 2 ends after"), ("{a: 1}\n2", "line 2 must have an object"), ("", "is empty")]
    {
        let summary = summary_of(&caller, file).await;
        assert!(summary["error"].as_str().unwrap().starts_with(reason), "{summary}");
    }
    bench.until_nothing_is_reserved().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn conversions_stay_within_the_memory_budget() {
    let bench = Bench::start().await;
    let greedy = bench.caller(Edge::Console, "greedy").await;
    let mut responses = flood(&greedy, greedy.conversion("import", &json!({}), &vec![b'a'; BYTES]).unfinished()).await;
    for _ in SHARE..FLOOD {
        assert_eq!(next(&mut responses).await.0.unwrap().code(), Code::ResourceExhausted);
    }
    responses.shutdown().await;
    bench.until_nothing_is_reserved().await;

    let largest = format!("text\n{}", format!("{}\n", "x".repeat((1 << 16) - 2)).repeat(512));
    assert_eq!(summary_of(&greedy, &largest).await["count"], 512);
    let only_cells = summary_of(&greedy, &format!("a,b\n{}", ",".repeat(30 << 20))).await;
    assert!(only_cells["error"].as_str().unwrap().contains("more than 16384 cells"), "{only_cells}");

    // The CSV header would repeat the long name for each nested field.
    let inner: Vec<String> = (0..10_000).map(|number| format!(r#""{number}":1"#)).collect();
    let object = format!(r#"{{"{}":{{{}}}}}"#, "n".repeat(100_000), inner.join(","));
    let request = greedy.conversion("export", &json!({"separator": ","}), object.as_bytes());
    assert!(convert(&greedy, request).await.contains("one call may have 112 MiB"));
    bench.assert_still_serving(Edge::Console, "conversions").await;
    bench.until_nothing_is_reserved().await;
}
