//! Encrypted files and the records of an erasure. Ciphertext differs each time, so the pinned files are only read.

use std::path::Path;

use meshstore_core::View;
use meshstore_domain::erasure::{self, Erasure, Order};
use meshstore_platform::disk::OpenMode;
use meshstore_store::{
    codec,
    encryption::{self, FileKey},
};
use meshstore_test_support::{keys::KeyFile, sim_disk::SimDisk, state_machine::Store};

use super::Golden;

#[test]
fn an_encrypted_file_and_an_encrypted_entry() {
    let mut golden = Golden::open("encryption");
    let raw = SimDisk::new(1);
    let disk = KeyFile::with(&"07".repeat(32)).attach(raw.clone());
    let path = Path::new("/data/file");
    let content: Vec<u8> = (0..251).cycle().take(2_050).collect();
    disk.create_dir_all(Path::new("/data")).unwrap();
    let file = encryption::create(&*disk, path).unwrap();
    file.write_all_at(&content, 0).and_then(|()| file.sync()).unwrap();

    let pinned = golden.pinned_or("two pages", &raw.bytes(path));
    raw.edit(path, |bytes| bytes.clone_from(&pinned));
    let mut read = vec![0; content.len()];
    encryption::open(&*disk, path).unwrap().read_at(&mut read, 0).unwrap();
    assert_eq!(read, content);

    let key = FileKey::read(disk.keyring(), &*disk.open(path, OpenMode::Read).unwrap(), path).unwrap().unwrap().data;
    assert_eq!(key.decrypt(&golden.pinned_or("entry", &key.encrypt(b"entry").unwrap())).unwrap(), b"entry");
}

#[test]
fn an_erasure_in_each_stage() {
    let mut golden = Golden::open("erasure");
    let mut store = Store::new();
    let view = |store: &Store| View::new(store.revision(), Box::new(store.readable()));
    let order = Order { by: "person/admin".into(), keep: vec!["config".into(), "topology".into()], audit: true };
    let mut write = erasure::begin(&view(&store), order).unwrap();
    for stage in 0..9 {
        golden.pin(&format!("stage {stage}"), &codec::encode_payload(&write.transaction));
        store.done(write.transaction.then);
        write = Erasure::last(&view(&store)).unwrap().unwrap().advance(&view(&store));
    }
    golden.pin("node", &codec::encode_payload(&erasure::note_rewritten(3, 70_000)));
}
