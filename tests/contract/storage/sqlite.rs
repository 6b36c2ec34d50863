//! The SQLite backend: all cases, and what is special about it.

use std::{
    env, fs,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

use meshstore::{
    Sqlite, Storage,
    contract::{ListOptions, SetEntry, SortField, Value},
};

use super::{
    Through,
    backends::{assert_preserved, assert_private, is_closed, write},
    indexes::{in_order, numbers, ready, uses_index},
    storage_tests,
};
use crate::contract::harness::{Case, block_on};

fn json(text: &str) -> Value {
    Value::Json(text.into())
}

fn refused(path: &Path) -> String {
    match Sqlite::open(path) {
        Err(fault) => fault.to_string(),
        Ok(_) => panic!("{} is opened", path.display()),
    }
}

storage_tests!(in_a_file, cases::all_namespaces_are_cleared_at_once);

fn in_a_file(case: Case<Through>) {
    let home = tempfile::tempdir().unwrap();
    block_on(async { case(&Through(Arc::new(Sqlite::open(&home.path().join("store.db")).unwrap()))).await });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_persists_everything_and_is_opened_exclusively() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("store.db");
    let storage = Sqlite::open(&path).unwrap();
    write(&storage).await;
    assert_private(home.path());
    // A store can only be opened once, even by another path to the same file.
    fs::create_dir(home.path().join("d")).unwrap();
    let other = home.path().join("d/../store.db");
    for path in [&path, &other] {
        assert!(refused(path).contains("is open already"), "{}", refused(path));
    }
    // An open transaction does not prevent closing the store.
    let open = storage.begin_transaction(Default::default()).await.unwrap().id;
    storage.close();
    is_closed(&storage).await;
    let left: Vec<_> = fs::read_dir(home.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert!(!left.iter().any(|name| name == "store.db-wal"), "it was closed in order: {left:?}");
    let again = Sqlite::open(&other).unwrap();
    assert_preserved(&again).await;
    let lost = again.commit(&open).await.unwrap_err();
    assert!(matches!(lost, meshstore::Error::TransactionAborted(_)), "{lost}");
    // Dropping the last handle closes the store, too.
    drop(again);
    assert_preserved(&Sqlite::open(&path).unwrap()).await;
}

/// If the store is closed while an index is being built, the build continues when it is opened again.
#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_built_though_the_file_is_closed_meanwhile() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("store.db");
    let storage = Sqlite::open(&path).unwrap();
    numbers(&storage, "n", 5_000).await;
    storage.create_index("n", "by n", vec![SortField::ascending("n")]).await.unwrap();
    // Building the index takes about twenty commits, so it is not complete yet.
    storage.close();
    let again = Sqlite::open(&path).unwrap();
    ready(&again, "n").await;
    let found = in_order(&again, "n").await;
    assert!(uses_index(&found, "by n"), "{:?}", found.explanation);
    assert_eq!(found.entries.len(), 1_000);
}

#[tokio::test]
async fn files_of_another_kind_are_refused_and_left_alone() {
    let home = tempfile::tempdir().unwrap();
    let text = home.path().join("text");
    fs::write(
        &text,
        "no database at all, but long enough to be looked at as if it were the header of one of these files",
    )
    .unwrap();
    assert!(refused(&text).contains("not a SQLite file"), "{}", refused(&text));
    let neighbour = home.path().join("text-lock");
    fs::write(&neighbour, "kept").unwrap();
    refused(&text);
    assert_eq!(fs::read_to_string(&neighbour).unwrap(), "kept");
    fs::write(&text, "7").unwrap();
    assert!(refused(&text).contains("not a SQLite file"), "{}", refused(&text));
    assert_eq!(fs::read_to_string(&text).unwrap(), "7");
    let other = home.path().join("other.db");
    let foreign = |sql: &str| {
        let connection = rusqlite::Connection::open(&other).unwrap();
        connection.execute_batch(sql).unwrap();
    };
    foreign("CREATE TABLE t (x); INSERT INTO t VALUES (1)");
    let before = fs::read(&other).unwrap();
    assert!(refused(&other).contains("another program"), "{}", refused(&other));
    assert_eq!(fs::read(&other).unwrap(), before);
    foreign("DROP TABLE t; PRAGMA application_id = 7");
    assert!(refused(&other).contains("another program"), "{}", refused(&other));
    let newer = home.path().join("newer.db");
    drop(Sqlite::open(&newer).unwrap());
    rusqlite::Connection::open(&newer).unwrap().execute_batch("PRAGMA user_version = 2").unwrap();
    assert!(refused(&newer).contains("use a newer meshstore"), "{}", refused(&newer));
    assert!(refused(&home.path().join("no/where.db")).contains("cannot create"));
    assert!(refused(home.path()).contains("cannot open"));
    // An empty file is accepted as a new store.
    let empty = home.path().join("empty.db");
    fs::write(&empty, "").unwrap();
    let storage = Sqlite::open(&empty).unwrap();
    storage.set("k", json("1"), Default::default()).await.unwrap();
}

#[tokio::test]
async fn damage_is_reported_as_an_error() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("store.db");
    let storage = Sqlite::open(&path).unwrap();
    storage.set("k", json("\"a value that can be found in the file\""), Default::default()).await.unwrap();
    storage.close();
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(14).position(|part| part == b"can be found i").unwrap();
    bytes[at] ^= 1;
    fs::write(&path, bytes).unwrap();
    let storage = Sqlite::open(&path).unwrap();
    let error = storage.get("k", Default::default()).await.unwrap_err().to_string();
    assert!(error.contains("the store has stopped") && error.contains("checksum"), "{error}");
    // The store stays stopped: it does not serve calls for undamaged data either.
    assert!(storage.get_status().await.is_err());
}

/// All pages of a list show one revision, although its values are overwritten meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_view_shows_one_revision_under_writes() {
    let home = tempfile::tempdir().unwrap();
    let storage = Sqlite::open(&home.path().join("store.db")).unwrap();
    let sets = |text: &'static str| (0..300).map(move |n| SetEntry::new(format!("{n:04}"), json(text))).collect();
    storage.set_many(sets("0"), "n".into()).await.unwrap();
    let mut keys = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = storage.list(ListOptions { limit: Some(50), cursor, ..ListOptions::from("n") }).await.unwrap();
        keys.extend(page.items);
        cursor = page.next_cursor;
        if cursor.is_empty() {
            break;
        }
        storage.set_many(sets("1"), "n".into()).await.unwrap();
        storage.delete_many(keys.iter().map(|key| key.as_str().into()).collect(), "n".into()).await.unwrap();
    }
    assert_eq!(keys.len(), 300);
}

/// Environment variable with the path of the store, for the process that [`a_kill_loses_nothing_that_was_acknowledged`] kills.
const VICTIM: &str = "MESHSTORE_TEST_SQLITE_VICTIM";

/// Not a test by itself, but the process that is killed. It prints each number after its write was acknowledged.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by another test, as a process"]
async fn driven_victim_of_a_kill() {
    let path = env::var(VICTIM).unwrap();
    let storage = Sqlite::open(path.as_ref()).unwrap();
    let begin = storage.count("m".into()).await.unwrap_or_default();
    for number in begin..u64::MAX {
        let pair = ["n", "m"].map(|kind| SetEntry::new(format!("{kind}/{number:08}"), json(&number.to_string())));
        storage.set_many(pair[..1].to_vec(), "n".into()).await.unwrap();
        storage.set_many(pair[1..].to_vec(), "m".into()).await.unwrap();
        let mut out = std::io::stdout().lock();
        writeln!(out, "acknowledged {number}").and_then(|()| out.flush()).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_loses_nothing_that_was_acknowledged() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("store.db");
    for round in 1..=5u64 {
        let mut victim = Command::new(env::current_exe().unwrap())
            .args(["contract::storage::sqlite::driven_victim_of_a_kill", "--exact", "--ignored", "--nocapture"])
            .env(VICTIM, &path)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(victim.stdout.take().unwrap()).lines();
        let numbers = lines.map_while(Result::ok).filter_map(|line| {
            let (_, number) = line.split_once("acknowledged ")?;
            number.parse::<u64>().ok()
        });
        // Kills the process after a different number of writes in each round, while it is executing the next one.
        let mut last = 0;
        for number in numbers.take(usize::try_from(round * 7).unwrap()) {
            last = number;
        }
        victim.kill().unwrap();
        victim.wait().unwrap();
        let storage = Sqlite::open(&path).unwrap();
        for number in 0..=last {
            for kind in ["n", "m"] {
                let value = storage.get(&format!("{kind}/{number:08}"), kind.into()).await.unwrap().value;
                assert_eq!(value, json(&number.to_string()));
            }
        }
        let n = storage.count("n".into()).await.unwrap();
        let m = storage.count("m".into()).await.unwrap();
        assert!(
            n > last && (m == n || m + 1 == n),
            "{n} and {m}: what was not acknowledged is there in its order, or not"
        );
    }
}
