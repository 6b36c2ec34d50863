//! Writes marker values through every API, and searches files for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use meshstore_api::proto::v1::{ServiceInfo, StartEngineRequest, presence_client::PresenceClient};
use meshstore_platform::{
    Disk,
    disk::{OpenMode, RealDisk},
};
use meshstore_store::{
    codec,
    encryption::{self, FileKey},
};
use meshstore_test_support::{
    keys::KeyFile,
    processes::{Cluster, http_post},
};
use regex::bytes::Regex;

use super::{home, succeed};

/// A way to store a value. In the scripts, `MARK` stands for a marker with this name.
struct Surface {
    name: &'static str,
    write: &'static str,
    delete: &'static str,
}

const SURFACES: &[Surface] = &[
    Surface {
        name: "state",
        write: "m history keep state --max-age 1d; m state put s MARK; m state put MARK 1",
        delete: "m state delete s; m state delete MARK",
    },
    Surface { name: "overwritten", write: "m state put o MARK", delete: "m state put o other" },
    Surface { name: "nodestate", write: r#"m node-state save n '"MARK"'"#, delete: "m node-state delete n" },
    Surface { name: "route", write: r#"m route save r '"MARK"'"#, delete: "m route delete r" },
    Surface {
        name: "config",
        write: r#"m history keep config --max-age 1d; m config save c '"MARK"'"#,
        delete: "m config delete c",
    },
    Surface {
        name: "leased",
        write: "m lease grant 1h --id 7; m state put l MARK --lease 7",
        delete: "m lease revoke 7",
    },
    Surface {
        name: "message",
        write: "m message store --id MARK --from MARK --to MARK MARK",
        delete: "m message delete MARK",
    },
    Surface {
        name: "large",
        write: "(seq 400000; echo MARK) >photo; m message store --id zzMARK --from a --to b --file photo",
        delete: "m message delete zzMARK",
    },
    Surface {
        name: "mailbox",
        write: "m mailbox send --from a --to MARK MARK",
        delete: "m mailbox receive MARK --ack",
    },
    Surface {
        name: "publication",
        write: "m mailbox subscribe MARK MARK.all --max-pending 1
            m mailbox publish --from a --subject MARK.all --header MARK=MARK MARK
            m mailbox publish --from a --subject MARK.all missed",
        delete: "m mailbox purge MARK; m mailbox unsubscribe MARK MARK.all",
    },
    Surface {
        name: "log",
        write: r#"m log append --group MARK --term 1 --index 1 '"MARK"'"#,
        delete: "m log delete --group MARK 1 1",
    },
    Surface { name: "appended", write: r#"m log append '"MARK"'"#, delete: "m log delete --appended 0 1000000000" },
    Surface {
        name: "value",
        write: r#"m kv namespace create v --history 5; m kv index create by-name name -n v
            m kv set MARK '{"name": "MARK"}' --metadata '{"by": "MARK"}' -n v"#,
        delete: "m kv delete MARK -n v",
    },
    Surface { name: "version", write: r#"m kv set k '"MARK"' -n v"#, delete: "m kv set k 2 -n v" },
    Surface {
        name: "namespace",
        write: r#"m kv namespace create MARK --history 5; m history keep namespace:MARK --max-age 1d
            m kv set k '"MARK"' -n MARK; m kv set k 2 -n MARK"#,
        delete: "m kv namespace delete MARK --recursive",
    },
    Surface {
        name: "transaction",
        write: r#"T=$(m kv begin); m kv set t '"MARK"' --transaction $T; m kv commit $T"#,
        delete: "m kv clear -n default",
    },
    Surface {
        name: "document",
        write: r#"m broker declare shop.users --index 'mail unique' --index 'notes text'
            m history keep collection:shop.users --max-age 1d
            m doc insert shop.users '{"_id": "MARK", "mail": "MARK", "notes": "MARK"}'
            m doc find-and-update shop.users '{}' '{"seen": true}'"#,
        delete: r#"m doc delete shop.users '{"mail": "MARK"}'"#,
    },
    Surface {
        name: "collection",
        write: r#"m broker declare shop.MARK --index mail; m doc insert shop.MARK '{"mail": "MARK"}'"#,
        delete: "m broker drop shop.MARK",
    },
    Surface {
        name: "field",
        write: r#"mkdir migrations; echo '{up: [{createCollection: {name: staff}}], down: []}' >migrations/0001_staff.yaml
            m data migrate --service hr; m doc insert hr.staff '{"_id": "s", "name": "Ada", "phone": "MARK"}'"#,
        delete: "echo '{up: [{dropField: {collection: staff, field: phone}}], down: []}' >migrations/0002_phone.yaml
            m data migrate --confirm --service hr",
    },
    Surface {
        name: "topology",
        write: "m mesh seed lab first --address 10.0.0.1 --join open
            m mesh region add MARK --type bare-metal --location MARK",
        delete: "m mesh region delete MARK",
    },
    Surface {
        name: "registry",
        write: r#"echo '{apiVersion: v3.1.0, kind: DataContract, id: c, name: C, version: 1.0.0, status: draft}' | m registry push -
            m registry item create comments '{"contract_id": "c", "content": "MARK"}' --json >comment"#,
        delete: r#"m registry item delete comments $(grep -o '"id":"[^"]*"' comment | cut -d'"' -f4)"#,
    },
    Surface { name: "expiry", write: "m kv set MARK 1 -n e --ttl 30d", delete: "m kv clear -n e" },
    Surface {
        name: "attached",
        write: "m lease grant 1h --id 8; m kv set MARK 1 -n a --lease 8",
        delete: "m kv clear -n a",
    },
    Surface {
        name: "reference",
        write: r#"m broker declare hr.pay --ttl 30d --schema '{"fields": {"who": {"references": "staff"}}}'
            m doc insert hr.pay '{"_id": "MARK", "who": "s"}'"#,
        delete: "m broker drop hr.pay",
    },
    Surface { name: "service", write: "true", delete: "m lease revoke $(cat engine-lease)" },
    Surface { name: "etcd", write: "true", delete: "m kv delete key -n etcd" },
];

pub fn mark(name: &str) -> String {
    format!("zqx{name}xqz")
}

pub fn all_names() -> BTreeSet<String> {
    SURFACES.iter().map(|surface| surface.name.to_owned()).collect()
}

pub async fn write_all(cluster: &Cluster) {
    for Surface { name, write, .. } in SURFACES {
        succeed(cluster, &write.replace("MARK", &mark(name)));
    }
    let put = serde_json::json!({ "key": STANDARD.encode("key"), "value": STANDARD.encode(mark("etcd")) });
    assert_eq!(http_post(&cluster.nodes[0].client, "/v3/kv/put", &put.to_string()).await.unwrap().0, 200);
    let services = vec![ServiceInfo { name: mark("service"), ..ServiceInfo::default() }];
    let start = StartEngineRequest {
        mesh: "lab".into(),
        node: "first".into(),
        instance: 1,
        ttl_ms: 3_600_000,
        services,
        ..StartEngineRequest::default()
    };
    let mut presence = PresenceClient::connect(format!("http://{}", cluster.nodes[0].client)).await.unwrap();
    let lease = presence.start_engine(start).await.unwrap().into_inner().lease;
    fs::write(home(cluster).join("engine-lease"), lease.to_string()).unwrap();
}

pub fn delete_all(cluster: &Cluster) {
    for Surface { name, delete, .. } in SURFACES {
        succeed(cluster, &delete.replace("MARK", &mark(name)));
    }
}

/// The names of the markers that were found, each with the files that contain it.
#[derive(Debug, Default)]
pub struct Found(BTreeMap<String, BTreeSet<PathBuf>>);

impl Found {
    /// Searches all files in a directory, both raw and decompressed. If `keys` is given, also searches them decrypted.
    pub fn within(directory: &Path, keys: Option<&KeyFile>) -> Self {
        let disk = keys.map(|keys| keys.attach(RealDisk));
        let mut found = Self::default();
        let mut open = vec![directory.to_owned()];
        while let Some(path) = open.pop() {
            if path.is_dir() {
                open.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
                continue;
            }
            let bytes = fs::read(&path).unwrap();
            found.search(&path, &bytes);
            found.search(&path, &disk.as_ref().and_then(|disk| decrypt(&**disk, &path, &bytes)).unwrap_or_default());
        }
        found
    }

    fn search(&mut self, path: &Path, bytes: &[u8]) {
        let mut decompressed = Vec::new();
        let mut uncompressed = bytes.to_vec();
        for magic in Regex::new(r"(?-u)\x28\xB5\x2F\xFD").unwrap().find_iter(bytes) {
            let mut frame = zstd::Decoder::with_buffer(&bytes[magic.start()..]).unwrap().single_frame();
            // For a broken frame, search both its raw bytes and its output before the error. For an intact frame,
            // search only the output: the raw bytes omit repeated text, so a marker there can lose letters and look
            // like another one.
            if frame.read_to_end(&mut decompressed).is_ok() {
                uncompressed[magic.start()..bytes.len() - frame.finish().len()].fill(0);
            }
        }
        let marks = Regex::new(&mark("([a-z]+?)")).unwrap();
        for mark in marks.captures_iter(&uncompressed).chain(marks.captures_iter(&decompressed)) {
            self.0.entry(String::from_utf8_lossy(&mark[1]).into()).or_default().insert(path.into());
        }
    }

    #[track_caller]
    pub fn assert_only<S: AsRef<str>>(&self, names: impl IntoIterator<Item = S>) {
        let expected: BTreeSet<String> = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
        assert_eq!(self.0.keys().cloned().collect::<BTreeSet<_>>(), expected, "{self:#?}");
    }

    #[track_caller]
    pub fn assert_none(&self) {
        assert!(self.0.is_empty(), "{self:#?}");
    }

    /// Whether a marker was found in a file whose path contains `part`.
    pub fn is_in(&self, part: &str) -> bool {
        self.0.values().flatten().any(|path| path.to_string_lossy().contains(part))
    }
}

/// Decrypts as much of a file as possible, including purged or truncated log entries; `None` if the file is not
/// encrypted.
fn decrypt(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Option<Vec<u8>> {
    let key = FileKey::read(disk.keyring(), &*disk.open(path, OpenMode::Read).unwrap(), path).unwrap()?;
    if path.extension().is_some_and(|extension| extension == "log") {
        let envelopes = Regex::new("MS").unwrap();
        let envelopes = envelopes.find_iter(bytes).filter_map(|at| codec::open_any(&bytes[at.start()..]).ok());
        return Some(envelopes.filter_map(|(envelope, _)| key.data.decrypt(envelope.payload)).flatten().collect());
    }
    let file = encryption::open(disk, path).unwrap();
    let mut plain = vec![0; bytes.len()];
    // A kill may have truncated the last page; the earlier pages are still read.
    let _ = file.read_at(&mut plain, 0);
    Some(plain)
}

#[test]
fn a_mark_that_compression_shortens_is_found_under_its_whole_name() {
    let text = format!("Collection, Collection, Collection: {} and more text", mark("collection"));
    let frame = zstd::bulk::compress(text.as_bytes(), 19).unwrap();
    assert!(Regex::new(&mark("c")).unwrap().is_match(&frame), "the sample must have a shortened mark");
    let mut found = Found::default();
    found.search(Path::new("run"), &[mark("before").as_bytes(), &frame, mark("after").as_bytes()].concat());
    found.assert_only(["before", "collection", "after"]);
}
