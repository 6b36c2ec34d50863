//! Tests of the index on disk, with interrupted writes, failed syncs and foreign files.

use std::process::Command;

use super::{keys::tests::keys, *};

#[test]
fn an_unescaped_key_from_an_earlier_release_is_a_fault() {
    let directory = tempfile::tempdir().unwrap();
    let sled = Sled::open(directory.path(), 1 << 20).unwrap();
    // If it were decoded as it stands, it would be counted, though `get` would not find it.
    sled.pairs.insert(b"key\xFF\xFF\xFF", &[TAG_INLINE, 1]).unwrap();
    assert_eq!(sled.get(b"key\xFF\xFF\xFF").unwrap(), None);
    let fault = sled.range(b"", None, 10).unwrap_err().to_string();
    assert!(fault.contains("it is not as keys are stored"), "{fault}");
}

#[test]
fn a_range_is_the_same_from_both_ends() {
    let directory = tempfile::tempdir().unwrap();
    let sled = Sled::open(directory.path(), 1 << 20).unwrap();
    let keys = keys();
    let pair = |key: &Vec<u8>| (Bytes::copy_from_slice(key), Some(Bytes::from_static(b"value")));
    sled.write(&keys.iter().map(pair).collect::<Vec<_>>()).unwrap();
    let names = |page: Page| page.pairs.into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    for (at, key) in keys.iter().enumerate().step_by(97) {
        for end in [None, keys.get(at + 40).map(Vec::as_slice)] {
            let mut last: Vec<Bytes> = names(sled.range(key, end, usize::MAX).unwrap());
            last.reverse();
            last.truncate(30);
            assert_eq!(names(sled.range_back(key, end, 30).unwrap()), last, "from {key:?} to {end:?}");
        }
    }
}

fn bytes_in(directory: &Path) -> u64 {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum()
}

#[test]
fn the_data_file_stays_bounded_under_repeated_overwrites() {
    let directory = tempfile::tempdir().unwrap();
    let sled = Sled::open(directory.path(), 1 << 20).unwrap();
    for round in 0..100 {
        // Each round has another value, since sled skips a write that changes nothing.
        let pair = |key: String| (Bytes::from(key), Some(Bytes::from(vec![round; 100])));
        // The keys that stay keep each segment in use, until sled moves them.
        let staying = (0..32).map(|key| format!("staying/{round:03}/{key:02}"));
        let overwritten = (0..1_000).map(|key| format!("overwritten/{key:03}"));
        sled.write(&overwritten.chain(staying).map(pair).collect::<Vec<_>>()).unwrap();
    }
    sled.sync().unwrap();
    let bytes = sled.data_file.metadata().unwrap().len();
    assert!(bytes < 10 << 20, "{bytes} bytes");
}

#[test]
fn value_files_stay_bounded_under_repeated_overwrites() {
    let directory = tempfile::tempdir().unwrap();
    let open = || Sled::open(directory.path(), 1 << 20).unwrap();
    let mut sled = open();
    let value = |round: usize, key: usize| Bytes::from(vec![u8::try_from(round + key).unwrap(); (64 << 10) + key]);
    let pair = |round, key: usize| (key.to_string().into(), Some(value(round, key)));
    // Longer than one read, last in its file, and never written again.
    let longest = Bytes::from(vec![7; 3 << 20]);
    sled.write(&[pair(0, 0), ("longest".into(), Some(longest.clone()))]).unwrap();
    for round in 1..16 {
        sled.write(&(0..100).map(|key| pair(round, key)).collect::<Vec<_>>()).unwrap();
        sled.sync().unwrap();
        if round == 7 {
            Box::new(sled).close().unwrap();
            // As if the process had been killed while it wrote an entry.
            let last = fs::read_dir(directory.path().join("values")).unwrap().map(|entry| entry.unwrap().path()).max();
            let last = fs::File::options().append(true).open(last.unwrap());
            std::io::Write::write_all(&mut last.unwrap(), &[9; 1_000]).unwrap();
            sled = open();
        }
        for key in 0..100 {
            assert_eq!(sled.get(key.to_string().as_bytes()).unwrap(), Some(value(round, key)));
        }
        assert_eq!(sled.get(b"longest").unwrap().as_ref(), Some(&longest));
    }
    // 9 MiB are live, and 100 were written.
    let values = directory.path().join("values");
    assert!(bytes_in(&values) < 45 << 20, "{}", bytes_in(&values));
    sled.write(&(0..100).map(|key: usize| (key.to_string().into(), None)).collect::<Vec<_>>()).unwrap();
    sled.sync().unwrap();
    assert_eq!(sled.range(b"", None, 10).unwrap().pairs, [("longest".into(), longest)]);
    assert!(bytes_in(&values) < 20 << 20, "{}", bytes_in(&values));
}

#[test]
fn space_of_values_removed_before_a_kill_is_reclaimed() {
    let directory = tempfile::tempdir().unwrap();
    let pair = |key: usize, value: Option<usize>| {
        (Bytes::from(key.to_string()), value.map(|byte| Bytes::from(vec![u8::try_from(byte).unwrap(); 64 << 10])))
    };
    let sled = Sled::open(directory.path(), 1 << 20).unwrap();
    sled.write(&(0..100).map(|key| pair(key, Some(1))).collect::<Vec<_>>()).unwrap();
    sled.sync().unwrap();
    sled.write(&(0..90).map(|key| pair(key, None)).collect::<Vec<_>>()).unwrap();
    // sled persists its own data on drop; the value files are not synced any more.
    drop(sled);
    let sled = Sled::open(directory.path(), 1 << 20).unwrap();
    for round in 2..102 {
        sled.write(&[pair(95, Some(round))]).unwrap();
    }
    sled.sync().unwrap();
    assert!(!directory.path().join("values/0").exists(), "a tenth of it was used");
    assert_eq!(sled.range(b"", None, 100).unwrap().pairs.len(), 10);
}

#[test]
fn a_value_that_was_damaged_is_not_served() {
    let directory = tempfile::tempdir().unwrap();
    let sled = Sled::open(directory.path(), 1 << 20).unwrap();
    let pair = |key: &'static str, byte| (Bytes::from(key), Some(Bytes::from(vec![byte; EXTERNAL_VALUE_BYTES])));
    sled.write(&[pair("a", 1), pair("b", 2), pair("c", 3)]).unwrap();
    let file = directory.path().join("values/0");
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    bytes.truncate(bytes.len() - 1);
    fs::write(&file, bytes).unwrap();
    assert!(sled.get(b"a").unwrap().is_some());
    let refused = |key: &[u8]| sled.get(key).unwrap_err().to_string();
    assert!(refused(b"b").contains("values/0 is not what was written at offset 146"), "{}", refused(b"b"));
    assert!(refused(b"c").contains("values/0"), "{}", refused(b"c"));
    assert!(sled.range(b"", None, 10).is_err());
}

/// The blocks that a file owns, in bytes.
fn owned(path: &Path) -> u64 {
    std::os::unix::fs::MetadataExt::blocks(&fs::metadata(path).unwrap()) * 512
}

#[test]
fn a_write_preallocates_space_in_the_data_file() {
    let directory = tempfile::tempdir().unwrap();
    let sled = Sled::open(directory.path(), 1 << 20).unwrap();
    let file = directory.path().join(DATA_FILE);
    let length = fs::metadata(&file).unwrap().len();
    sled.write(&[("a".into(), Some("b".into()))]).unwrap();
    assert!(owned(&file) >= length + PREALLOCATE_BYTES, "{length} bytes, {} owned", owned(&file));
}

/// A file system in a file on a small tmpfs. When the tmpfs is full, writes to the inner file system cannot reach it. `None`,
/// with a message, if this process may not mount.
fn unreliable(root: &Path) -> Option<PathBuf> {
    let script = "mkdir memory disk && mount -t tmpfs -o size=64m meshstore-test memory && truncate -s 200M memory/image \
                  && mkfs.ext4 -q -F -m 0 -O ^has_journal memory/image && mount -o loop memory/image disk";
    let output = Command::new("sh").args(["-c", script]).current_dir(root).output().unwrap();
    if !output.status.success() {
        meshstore_test_support::skip(&format!(
            "cannot mount a file system: {}",
            String::from_utf8_lossy(&output.stderr)
        ));
        return None;
    }
    Some(root.join("disk"))
}

#[test]
fn a_failed_sync_on_another_file_handle_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let sync_result = unreliable(root.path()).map(|disk| {
        let sled = Sled::open(&disk.join("index"), 1 << 20).unwrap();
        sled.sync().unwrap();
        let mut ballast = fs::File::create(root.path().join("memory/ballast")).unwrap();
        while std::io::Write::write_all(&mut ballast, &[7; 4_096]).is_ok() {}
        // More data takes the same path: into the page cache, where it can never be written back.
        let file = fs::File::options().write(true).open(disk.join("index").join(DATA_FILE)).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, &vec![7; 8 << 20], 16 << 20).unwrap();
        // Another descriptor gets the error first.
        let other_sync_failed = file.sync_all().is_err();
        let sync_result = sled.sync_data_file();
        Box::new(sled).abandon();
        (other_sync_failed, sync_result.map_err(|fault| fault.is_full()))
    });
    let unmount = "umount -l disk; umount -l memory";
    let _ = Command::new("sh").args(["-c", unmount]).current_dir(root.path()).output();
    assert!(sync_result.is_none_or(|sync_result| sync_result == (true, Err(false))), "{sync_result:?}");
}
