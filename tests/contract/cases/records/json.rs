//! Common behaviour of all tables with JSON values.

use meshstore::Client;

use super::tables::Table;
use crate::contract::cases::{assert_missing, invalid_field, table_cases, unique};

async fn json_text_is_preserved_exactly<T: Table>(client: &Client) {
    let key = unique("exact");
    let texts = [
        "null",
        "true",
        "0",
        "\"\"",
        "9007199254740993",
        "-9223372036854775808",
        "123456789012345678901234567890",
        "1.10",
        "1e400",
        " { \"b\" : 1 ,\n\t\"a\":[ ] }\r\n",
        r#"{"a":1,"a":2}"#,
        r#""\u00e9 \/ \ud83d\ude00""#,
        "\"é 😀\"",
    ];
    for text in texts {
        T::save(client, &key, text).await.unwrap();
        assert_eq!(T::get(client, &key).await.unwrap().value, text);
    }
}

async fn invalid_json_is_refused<T: Table>(client: &Client) {
    let key = unique("malformed");
    let texts = [
        "",
        " ",
        "{",
        "}",
        "[1,]",
        "{\"a\":1,}",
        "{a:1}",
        "'a'",
        "\"a",
        "nul",
        "NaN",
        "Infinity",
        "01",
        "1.",
        "+1",
        "{} {}",
        "1 2",
        "// comment\n1",
        "\u{feff}1",
        "\"\n\"",
        r#""\x""#,
        "undefined",
    ];
    for text in texts {
        assert_eq!(invalid_field(T::save(client, &key, text).await), T::VALUE_FIELD, "{text:?}");
    }
    assert_missing(T::get(client, &key).await, T::KIND, &key);
    // A refused write does not change an existing value.
    T::save(client, &key, "1").await.unwrap();
    assert_eq!(invalid_field(T::save(client, &key, "{").await), T::VALUE_FIELD);
    let stored = T::get(client, &key).await.unwrap();
    assert_eq!((stored.value.as_str(), stored.version), ("1", 1));
}

async fn depth_is_bounded<T: Table>(client: &Client) {
    let key = unique("depth");
    let nested = |levels| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
    T::save(client, &key, &nested(64)).await.unwrap();
    assert_eq!(T::get(client, &key).await.unwrap().value, nested(64));
    assert_eq!(invalid_field(T::save(client, &key, &nested(65)).await), T::VALUE_FIELD);
    assert_eq!(invalid_field(T::save(client, &key, &nested(100_000)).await), T::VALUE_FIELD);
    // Brackets inside a string do not count as nesting.
    let text = format!("\"{}\"", "[".repeat(1_000));
    T::save(client, &key, &text).await.unwrap();
}

table_cases!(node_state: NodeState, route: Route, config: Config => [
    json_text_is_preserved_exactly,
    invalid_json_is_refused,
    depth_is_bounded,
]);
