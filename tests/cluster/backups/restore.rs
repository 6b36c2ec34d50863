//! Managing backups (list, verify, encrypt, prune), and restoring clusters from them.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use age::secrecy::ExposeSecret;
use meshstore::{Client, Error, client::Target};
use meshstore_test_support::{
    faketime,
    processes::{Cluster, EAGER, Node, assert_unchanged, binary, contents, json, run, text, until},
    skip,
};
use serde_json::Value;

use crate::cluster::support::{
    bucket::Bucket,
    load::{Load, content},
};

const BYTES: usize = 300;

/// Runs the CLI with valid credentials for the bucket. Returns the exit code, standard output and standard error.
async fn allowed(arguments: &[&str]) -> (i32, String, String) {
    run_with(arguments, &Bucket::credentials()).await
}

/// Runs the CLI with this environment, which must include credentials: otherwise the CLI would look for the machine's
/// own.
pub async fn run_with(arguments: &[&str], environment: &[(&str, &str)]) -> (i32, String, String) {
    let mut command = Command::new(binary());
    command.args(arguments).envs(environment.iter().copied()).stdin(Stdio::null());
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

async fn allowed_json(arguments: &[&str]) -> Value {
    let (code, out, error) = allowed(&[arguments, &["--json"]].concat()).await;
    assert_eq!(code, 0, "{out}{error}");
    serde_json::from_str(&out).unwrap()
}

/// Writes a file with a new private key, like `age-keygen`. Returns the public key.
#[expect(deprecated, reason = "it is the kind of key that people have")]
pub fn key(path: &Path) -> String {
    let key = age::x25519::Identity::generate();
    fs::write(path, format!("# a key\n{}\n", key.to_string().expose_secret())).unwrap();
    key.to_public().to_string()
}

/// Adds an unreadable backup: `backup list` must report it, and still list the others.
fn assert_listed_despite_an_unreadable_backup(location: &Path, name: &str) {
    let other = ["backup", "json"].map(|end| location.join(format!("20200101T000000.000Z-r1-00000000.{end}")));
    for file in &other {
        fs::write(file, "nothing").unwrap();
    }
    let (code, out, error) = run(&["backup", "list", text(location)]);
    assert!(code == 1 && out.contains(name) && error.contains("r1-00000000"), "{out} {error}");
    for file in &other {
        fs::remove_file(file).unwrap();
    }
}

/// Starts a node with this data directory.
async fn serve(cluster: &mut Cluster, id: u64, data: PathBuf) -> &mut Node {
    let node = cluster.node(id);
    node.data = data;
    node.start();
    node.ready().await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_made_under_load_becomes_a_new_cluster_that_others_join() {
    let mut cluster = Cluster::start(3, EAGER).await;
    let home = tempfile::tempdir().unwrap();
    let location = home.path().join("kept");
    fs::create_dir(&location).unwrap();
    let mut load = Load::start(&cluster, BYTES);
    let client = cluster.client();
    load.more(300).await;
    let before = client.state().put("before", "the backup").await.unwrap().revision;
    let created = json(&["--endpoints", &cluster.endpoints()[1], "backup", "create", text(&location)]);
    client.state().put("behind", "the backup").await.unwrap();
    let ledger = load.finish().await;
    let old = cluster.nodes[0].status(false).await.unwrap().cluster_id;
    cluster.kill_all();

    assert_eq!(json(&["backup", "list", text(&location)]), Value::from(vec![created.clone()]));
    assert_listed_despite_an_unreadable_backup(&location, created["name"].as_str().unwrap());
    let tried = json(&["backup", "verify", text(&location), "--restore", "--temp-dir", text(home.path())]);
    assert_eq!((&tried["restored"], &tried["state_hash"]), (&Value::Bool(true), &created["state_hash"]), "{tried}");
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1, "nothing is left of the trial");

    let data = home.path().join("node-2");
    let toml = cluster.nodes[0].toml.clone();
    let restored = json(&restore(&location, &toml, "2", &data));
    assert_ne!(restored["cluster_id"], old.as_str());
    assert_eq!((&restored["old_cluster_id"], &restored["before"]), (&Value::from(old), &Value::Null), "{restored}");
    let revision = created["revision"].as_u64().unwrap();
    let first = restored["revision"].as_u64().unwrap();
    assert!(first > revision + (1 << 32) && first < 1 << 52, "{first}");

    // The restored cluster has the data of the backup's revision, and nothing newer.
    let held = json(&["backup", "inspect", text(&location)]);
    let node = serve(&mut cluster, 2, data).await;
    let client = Client::builder().endpoints([&node.client]).connect_lazy().unwrap();
    assert_eq!(client.state().get("before").await.unwrap().mod_revision, before);
    assert!(client.state().get("behind").await.is_err());
    // A watcher that has seen revisions after the backup cannot continue, since those are not part of the new history.
    let seen = client.watch(Target::Topology).after(revision + 5).start().await;
    assert!(matches!(seen, Err(Error::NoLongerCovered { .. })), "{:?}", seen.err());
    let mut found = 1;
    for key in ledger.states.keys() {
        if let Ok(value) = client.state().get(key).await {
            assert!(value.value == content(key, BYTES) && value.mod_revision <= revision, "{key}");
            found += 1;
        }
    }
    let status = node.status(false).await.unwrap();
    for name in ["mesh_state", "mesh_messages"] {
        let held = held["keyspaces"].as_array().unwrap().iter().find(|keyspace| keyspace["name"] == name).unwrap();
        let kept = status.keyspaces.iter().find(|keyspace| keyspace.name == name).unwrap();
        assert_eq!(
            (&held["records"], &held["bytes"]),
            (&Value::from(kept.records), &Value::from(kept.bytes)),
            "{name}"
        );
        assert!(name != "mesh_state" || kept.records == found, "{found} of {}", kept.records);
    }
    assert!(client.state().put("after", "the restore").await.unwrap().revision > first);

    // The other nodes join with empty directories, as the output of the command says.
    let peer = node.peer.clone();
    let node = cluster.node(1);
    (node.data, node.join) = (home.path().join("node-1"), vec![peer]);
    node.start();
    cluster.voter(1).await;
    let pinned = cluster.node(1).pinned();
    let read = until("the new node to have it", async || pinned.state().get("after").await.ok()).await;
    assert_eq!(read.value, "the restore");

    // Restoring never overwrites or deletes existing data.
    let full = cluster.node(3).data.clone();
    let before = contents(&full);
    let again = restore(&location, &toml, "3", &full);
    let (code, _, error) = run(&again);
    assert!(
        code == 1 && error.contains("already contains the data of a node") && error.contains("--set-aside"),
        "{error}"
    );
    assert_unchanged(&before, &full);
    let restored = json(&[&again[..], &["--set-aside"]].concat());
    assert_eq!(restored["before"], text(&full.join("old-epoch-1")));
    assert!(full.join("old-epoch-1/IDENTITY").is_file() && full.join("IDENTITY").is_file());
}

fn restore<'a>(backup: &'a Path, toml: &'a Path, node: &'a str, data: &'a Path) -> [&'a str; 9] {
    ["backup", "restore", text(backup), "--config", text(toml), "--node", node, "--data", text(data)]
}

/// Checks that invalid backups are refused with an error, and that the data directory stays empty.
struct RefusalCheck<'a> {
    toml: &'a Path,
    data: &'a Path,
}

impl RefusalCheck<'_> {
    fn refuses(&self, backup: &Path, more: &[&str], reason: &str) {
        let restore = restore(backup, self.toml, "1", self.data);
        for command in [&["backup", "inspect", text(backup)][..], &["backup", "verify", text(backup)], &restore] {
            let (code, out, error) = run(&[command, more].concat());
            assert!(code == 1 && error.contains(reason), "{command:?}: {code} {out}{error}");
        }
        let left = fs::read_dir(self.data).into_iter().flatten().map(|entry| entry.unwrap().file_name());
        assert_eq!(left.filter(|name| name != "LOCK").count(), 0, "{reason}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_impossible_restore_reports_the_reason_and_changes_nothing() {
    let cluster = Cluster::start(1, EAGER).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(200).await;
    load.finish().await;
    let home = tempfile::tempdir().unwrap();
    let [location, file, sealed, own, other] =
        ["place", "file", "sealed", "own", "other"].map(|name| home.path().join(name));
    let recipient = key(&own);
    key(&other);
    let endpoints = cluster.endpoints().join(",");
    let create = |to: &str, more: &[&str]| json(&[&["--endpoints", &endpoints, "backup", "create", to], more].concat());
    create(text(&file), &[]);
    create(text(&sealed), &["--recipient", &recipient]);
    let created = create(&format!("{}/", text(&location)), &["--recipient", &recipient]);
    let refusing = RefusalCheck { toml: &cluster.nodes[0].toml, data: &home.path().join("data") };

    // Encrypted backups, as a single file and in a backup location.
    let held = json(&["backup", "inspect", text(&sealed), "--identity", text(&own)]);
    assert_eq!(held["state_hash"], json(&["backup", "inspect", text(&file)])["state_hash"]);
    let held = json(&["backup", "inspect", text(&location), "--identity", text(&own)]);
    assert_eq!(held["state_hash"], created["state_hash"]);
    refusing.refuses(&sealed, &[], "is encrypted: name the file that holds its private key with --identity");
    for backup in [&sealed, &location] {
        refusing.refuses(backup, &["--identity", text(&other)], "is encrypted for another key");
    }
    let known = json(&["backup", "verify", text(&location)]);
    assert_eq!((&known["whole"], &known["opened"]), (&Value::Bool(true), &Value::Bool(false)), "{known}");

    // Truncated and modified backups, and one of a newer version.
    let whole = fs::read(&file).unwrap();
    let damaged = home.path().join("damaged");
    fs::write(&damaged, &whole[..whole.len() / 2]).unwrap();
    refusing.refuses(&damaged, &[], "cut short");
    let mut bytes = whole.clone();
    bytes[whole.len() / 2] ^= 1;
    fs::write(&damaged, &bytes).unwrap();
    refusing.refuses(&damaged, &[], "is damaged at offset");
    fs::write(&damaged, newer(&whole)).unwrap();
    refusing.refuses(&damaged, &[], "is newer than this program knows");
    let mut bytes = fs::read(&sealed).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&damaged, &bytes).unwrap();
    refusing.refuses(&damaged, &["--identity", text(&own)], text(&damaged));
    fs::write(&damaged, &bytes[..middle]).unwrap();
    refusing.refuses(&damaged, &["--identity", text(&own)], "damaged, or cut short");

    // A backup location also has a description with checksums, so damage is found without the key.
    let name = created["name"].as_str().unwrap();
    let kept = location.join(name);
    let described = location.join(name.replace(".backup", ".json"));
    let mut bytes = fs::read(&kept).unwrap();
    bytes[200] ^= 1;
    fs::write(&kept, &bytes).unwrap();
    let (code, _, error) = run(&["backup", "verify", text(&location)]);
    assert!(code == 1 && error.contains("its content is not what was written"), "{error}");
    let description = fs::read_to_string(&described).unwrap();
    fs::write(&described, description.replace("\"format\": 1", "\"format\": 2")).unwrap();
    refusing.refuses(&location, &["--identity", text(&own)], "has a newer format than this program knows");
    fs::remove_file(&described).unwrap();
    refusing.refuses(&location, &["--identity", text(&own)], "has no backup");
}

/// A copy of the backup whose header names the next format version.
fn newer(backup: &[u8]) -> Vec<u8> {
    let mut bytes = backup.to_vec();
    bytes[3] = 2;
    let length = u32::from_le_bytes(bytes[5..9].try_into().unwrap()) as usize;
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes[2..9]), &bytes[13..13 + length]);
    bytes[9..13].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_store_works_as_a_backup_location() {
    let bucket = Bucket::start().await;
    let cluster = Cluster::start(1, EAGER).await;
    let client = cluster.client();
    // Large enough for an upload in several parts.
    for number in 0..12 {
        let mut seed = number + 1u64;
        let chance = std::iter::repeat_with(|| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 40) as u8
        });
        client.state().put(&format!("large-{number}"), chance.take(1 << 20).collect::<Vec<u8>>()).await.unwrap();
    }
    let home = tempfile::tempdir().unwrap();
    let own = home.path().join("own");
    let recipient = key(&own);
    let location = bucket.location("of/the/mesh");
    let endpoints = cluster.endpoints().join(",");
    let create = ["--endpoints", &endpoints, "backup", "create", &location];
    let plain = allowed_json(&create).await;
    let sealed = allowed_json(&[&create[..], &["--recipient", &recipient]].concat()).await;
    assert!(plain["bytes"].as_u64().unwrap() > 12 << 20, "{plain}");
    assert_eq!(allowed_json(&["backup", "list", &location]).await, Value::from(vec![plain.clone(), sealed.clone()]));

    let named = location.replace('?', &format!("/{}?", plain["name"].as_str().unwrap()));
    assert_eq!(allowed_json(&["backup", "inspect", &named]).await["state_hash"], plain["state_hash"]);
    let tried = allowed_json(&["backup", "verify", &location, "--identity", text(&own), "--restore"]).await;
    assert_eq!((&tried["restored"], &tried["state_hash"]), (&Value::Bool(true), &sealed["state_hash"]), "{tried}");
    let data = home.path().join("data");
    let toml = &cluster.nodes[0].toml;
    let mut command = restore(Path::new(&named), toml, "1", &data);
    let restored = allowed_json(&command).await;
    assert_eq!(restored["restored_revision"], plain["revision"]);

    // Invalid credentials, and a path that escapes the bucket.
    let stranger = [("AWS_ACCESS_KEY_ID", "stranger"), ("AWS_SECRET_ACCESS_KEY", "none")];
    let (code, _, error) = run_with(&["backup", "list", &format!("{location}&region=x")], &stranger).await;
    assert!(code == 1 && error.contains("cannot list s3://backups/of/the/mesh"), "{error}");
    let (code, _, error) = allowed(&["backup", "list", &bucket.location("of/../..")]).await;
    assert!(code == 1 && error.contains("is not a backup location"), "{error}");
    let object = bucket.object(&format!("of/the/mesh/{}", plain["name"].as_str().unwrap()));
    let bytes = fs::read(&object).unwrap();
    fs::write(&object, &bytes[..bytes.len() - 1]).unwrap();
    let elsewhere = home.path().join("elsewhere");
    command[8] = text(&elsewhere);
    let (code, _, error) = allowed(&command).await;
    assert!(code == 1 && !elsewhere.join("IDENTITY").exists(), "{error}");

    let pruned = allowed_json(&["backup", "prune", &location, "--keep-daily", "0", "--keep-monthly", "0"]).await;
    assert_eq!(pruned["kept"], 2, "both are of the last day");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_location_with_backups_of_several_clusters_needs_a_choice() {
    let mut cluster = Cluster::start(1, EAGER).await;
    let home = tempfile::tempdir().unwrap();
    let location = format!("{}/place/", text(home.path()));
    let endpoints = cluster.endpoints().join(",");
    let create = || json(&["backup", "create", &location, "--endpoints", &endpoints]);
    cluster.client().state().put("precious", "yes").await.unwrap();
    let precious = create();
    let id = precious["cluster_id"].as_str().unwrap();
    cluster.kill_all();
    serve(&mut cluster, 1, home.path().join("wiped")).await;
    let empty = create();
    cluster.kill_all();

    let (_, listed, _) = run(&["backup", "list", &location]);
    assert!(listed.contains("CLUSTER") && listed.contains(&format!(".backup  {}  ", &id[..8])), "{listed}");
    let data = home.path().join("restored");
    let toml = cluster.nodes[0].toml.clone();
    let restore = ["backup", "restore", &location, "--config", text(&toml), "--data", text(&data)];
    let (code, _, stderr) = run(&restore);
    assert!(
        code == 1 && stderr.contains("several clusters") && stderr.contains(&format!("--cluster {}", &id[..8])),
        "{stderr}"
    );
    assert!(!data.exists());
    let one = format!("{location}{}", empty["name"].as_str().unwrap());
    assert!(run(&["backup", "verify", &one, "--cluster", id]).2.contains("is not a location"));

    assert_eq!(run(&["backup", "prune", &location, "--keep-daily", "0"]).0, 2, "no rule is assumed");
    let pruned = json(&["backup", "prune", &location, "--keep-daily", "0", "--keep-monthly", "0"]);
    assert_eq!(pruned["kept"], 2);
    json(&[&restore[..], &["--cluster", id]].concat());
    serve(&mut cluster, 1, data).await;
    assert_eq!(cluster.client().state().get("precious").await.unwrap().value, "yes");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_restored_by_root_belong_to_the_owner_of_the_directory() {
    const SERVICE: u32 = 65_532;
    let cluster = Cluster::start(1, EAGER).await;
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("one.backup");
    let of_service = home.path().join("service");
    fs::create_dir(&of_service).unwrap();
    if chown(&of_service, Some(SERVICE), Some(SERVICE)).is_err() {
        return skip("only root can give files away");
    }
    json(&["backup", "create", text(&backup), "--endpoints", &cluster.nodes[0].client]);
    let restore = |backup: &Path, data: &Path| {
        run(&[
            "backup",
            "restore",
            text(backup),
            "--config",
            text(&cluster.nodes[0].toml),
            "--data",
            text(data),
            "--set-aside",
        ])
        .0
    };
    let of_root = || {
        let mut find = Command::new("find");
        String::from_utf8(find.arg(&of_service).args(["!", "-uid", &SERVICE.to_string()]).output().unwrap().stdout)
            .unwrap()
    };
    let cut = home.path().join("cut.backup");
    let bytes = fs::read(&backup).unwrap();
    fs::write(&cut, &bytes[..bytes.len() - 1]).unwrap();
    assert_eq!((restore(&cut, &of_service), of_root()), (1, String::new()), "also after a failure");
    for data in [&of_service, &of_service, &of_service.join("new/deeper")] {
        assert_eq!((restore(&backup, data), of_root()), (0, String::new()));
    }

    // When a directory is refused, its files stay unchanged.
    let foreign = of_service.join("new/notes");
    fs::write(&foreign, "").unwrap();
    assert_eq!(restore(&backup, &of_service.join("new")), 1);
    assert_eq!(fs::metadata(&foreign).unwrap().uid(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn appended_entries_survive_a_purge_and_a_restore() {
    let mut cluster = Cluster::start(1, EAGER).await;
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("monday.backup");
    let toml = cluster.nodes[0].toml.clone();
    let endpoint = cluster.endpoints()[0].clone();
    let command = |arguments: &[&str]| json(&[&["--endpoints", &endpoint], arguments].concat());
    let appended = || {
        let listed = command(&["log", "list", "--all"]);
        listed["appended"].as_array().unwrap().iter().map(|item| item["entry"].to_string()).collect::<Vec<_>>()
    };
    command(&["log", "append", "1"]);
    let revision = command(&["log", "append", "2"])["revision"].to_string();
    command(&["erase", "--confirm", "--keep", "audit"]);
    assert_eq!(appended(), ["1", "2"]);
    command(&["backup", "create", text(&backup)]);
    cluster.kill_all();
    let data = home.path().join("restored");
    json(&restore(&backup, &toml, "1", &data));
    serve(&mut cluster, 1, data).await;
    assert_eq!(appended(), ["1", "2"]);
    command(&["log", "delete", "--appended", &revision, &revision]);
    assert_eq!(appended(), ["1"], "the number that the append printed names its entry");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_restore_continues_above_the_first_and_refuses_its_revisions() {
    let mut cluster = Cluster::start(1, EAGER).await;
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("good.backup");
    let toml = cluster.nodes[0].toml.clone();
    let endpoint = cluster.endpoints()[0].clone();
    let command = |arguments: &[&str]| run(&[&["--endpoints", &endpoint], arguments].concat());
    assert_eq!(command(&["history", "keep", "config", "--max-age", "1d"]).0, 0);
    assert_eq!(command(&["backup", "create", text(&backup)]).0, 0);
    let mut seen = 0;
    // Each on a new machine, which knows nothing of the others.
    for machine in ["first", "second"] {
        cluster.kill_all();
        let data = home.path().join(machine);
        let first = json(&restore(&backup, &toml, "1", &data))["revision"].as_u64().unwrap();
        assert!(first > seen, "{first} after {seen}");
        let client = serve(&mut cluster, 1, data).await.pinned();
        if seen > 0 {
            let lost = seen.to_string();
            for target in ["state", "config", "topology"] {
                let (_, _, error) = command(&["watch", target, "--after", &lost]);
                assert!(error.contains("no longer has all changes"), "{target}: {error}");
            }
            let (_, _, error) = command(&["config", "get", "c", "--at", &lost]);
            assert!(error.contains("no longer readable"), "{error}");
        }
        assert_eq!(command(&["config", "save", "c", "1"]).0, 0);
        seen = client.state().put("written", machine).await.unwrap().revision;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_refuses_a_clock_that_is_behind() {
    let Some(library) = faketime::library() else { return skip("libfaketime is not installed") };
    let mut cluster = Cluster::start(1, EAGER).await;
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("good.backup");
    json(&["--endpoints", &cluster.endpoints()[0], "backup", "create", text(&backup)]);
    cluster.kill_all();
    let data = home.path().join("new");
    let restore = restore(&backup, &cluster.nodes[0].toml, "1", &data);
    let reset_clock = [("LD_PRELOAD", library), ("FAKETIME", "@2001-01-01 00:00:00"), ("DONT_FAKE_MONOTONIC", "1")];
    let (code, _, error) = run_with(&restore, &reset_clock).await;
    assert!(code == 1 && error.contains("--ignore-clock"), "{error}");
    assert!(!data.join("IDENTITY").exists());
    let (code, _, error) = run_with(&[&restore[..], &["--ignore-clock"]].concat(), &reset_clock).await;
    assert_eq!(code, 0, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_expiries_and_histories_continue_after_a_restore() {
    let mut cluster = Cluster::start(1, EAGER).await;
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("good.backup");
    let toml = cluster.nodes[0].toml.clone();
    let endpoint = cluster.endpoints()[0].clone();
    let command = |line: &str| json(&[vec!["--endpoints", endpoint.as_str()], line.split(' ').collect()].concat());
    for line in [
        "lease grant 1h --id 7",
        "kv set leader 1 --lease 7",
        "kv set session 1 --ttl 1h",
        "history keep config --max-revisions 1000",
        "history keep state --max-revisions 1",
        "config save c 1",
    ] {
        command(line);
    }
    json(&["--endpoints", &endpoint, "backup", "create", text(&backup)]);
    cluster.kill_all();
    let data = home.path().join("new");
    json(&restore(&backup, &toml, "1", &data));
    let client = serve(&mut cluster, 1, data).await.pinned();

    for key in ["leader", "session"] {
        let remaining_ms = command(&format!("kv ttl {key}"))["remaining_ms"].as_u64().unwrap();
        assert!((3_000_000..=3_600_000).contains(&remaining_ms), "{key}: {remaining_ms}");
    }
    command("lease revoke 7");
    assert_eq!(client.kv("").list_all("").await.unwrap(), ["session"]);
    // Two passes of the sweep, so one has visited every history since the restore.
    for _ in 0..2 {
        for line in ["state put s 1", "kv set other 1", "kv set other 2"] {
            command(line);
        }
        until("the short history is trimmed", async || (command("history show state")["changes"] == 0).then_some(()))
            .await;
    }
    assert_eq!(command("history show config")["changes"], 1, "skipped revisions do not count");
}
