//! Sources of keys, and their configuration.

use std::{fs, path::Path, time::Duration};

use super::*;
use crate::config::{Config, Flags};

const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const HEX: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191A1B1C1D1E1F";

fn from_file(content: impl AsRef<[u8]>) -> Result<Keyring, Fault> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    Keyring::read(MasterKeySource::File(file.path().into()), true)
}

fn from_script(script: &str) -> Result<Keyring, Fault> {
    Keyring::read(MasterKeySource::Command { program: "sh".into(), arguments: vec!["-c".into(), script.into()] }, true)
}

fn config(tables: &str) -> Result<Config, String> {
    let node = "[[node]]\nid = 7\nclient = \"127.0.0.1:1\"\npeer = \"127.0.0.1:2\"\nhttp = \"127.0.0.1:3\"\ndata_dir = \"data\"";
    let text = format!("[cluster]\nname = \"c\"\n{node}\n[encryption]\n{tables}\n");
    Config::parse(&text, Path::new("/etc/cluster.toml"), &Flags::default()).map_err(|invalid| invalid.to_string())
}

#[test]
fn a_key_parses_equally_from_each_encoding() {
    let ids = from_file(KEY).unwrap().ids();
    let utf16: Vec<u8> = format!("\u{feff}{KEY}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let commented = format!("\u{feff}# keys\r\n\r\n  {KEY}  # first\r\n");
    for content in [HEX.as_bytes(), KEY.trim_end_matches('=').as_bytes(), commented.as_bytes(), &utf16] {
        assert_eq!(from_file(content).unwrap().ids(), ids);
    }
    assert_eq!(from_script(&format!("echo {KEY}")).unwrap().ids(), ids);
}

#[test]
fn a_bad_key_source_is_reported_without_its_content() {
    let cases = [
        (from_file(""), "has no key:"),
        (from_file(format!("{KEY}\n{}", &KEY[..40])), "has no key in line 2"),
        (from_file(format!("{HEX}0")), "has no key in line 1"),
        (from_file([0x80; 32]), "gives no text"),
        (from_script(&format!("echo {KEY}; echo {KEY} >&2; exit 3")), "has failed (exit status: 3)"),
        (from_script(&format!("yes {KEY}")), "more than 65536 bytes"),
        (Keyring::for_reading(MasterKeySource::File("/no/such/file".into())), "/no/such/file cannot be read"),
    ];
    for (result, expected) in cases {
        let fault = result.err().unwrap();
        assert!(fault.to_string().contains(expected) && !fault.is_damage(), "{fault}");
        assert!(!fault.to_string().contains(&KEY[..8]) && !fault.to_string().contains(&HEX[..8]), "{fault}");
    }
    let hanging = source::run(Path::new("sleep"), &["1000".into()], Duration::from_millis(20));
    assert_eq!(hanging.unwrap_err(), "has not ended within 20ms");
}

#[test]
fn the_first_key_wraps_and_every_key_unwraps() {
    let (data_key, wrapped) = from_file(KEY).unwrap().new_data_key().unwrap().unwrap();
    let message = data_key.encrypt(b"secret").unwrap();
    let (new_id, new) = new_key().unwrap();
    let both = from_file(format!("{new}\n{KEY}")).unwrap();
    assert_eq!(both.new_data_key().unwrap().unwrap().1.master, new_id);
    assert!(from_file(new).unwrap().unwrap_key(&wrapped).is_none());

    // Unwraps the same key again, as a node with a copy of the directory would.
    let copy = both.unwrap_key(&wrapped).unwrap();
    assert_eq!(copy.decrypt(&message).unwrap(), b"secret");
    assert_ne!(copy.encrypt(b"secret").unwrap()[..NONCE_BYTES], message[..NONCE_BYTES]);
}

#[test]
fn the_configuration_names_the_source_of_this_node() {
    let source = |tables| config(tables).unwrap().encryption.unwrap().keys;
    assert_eq!(source("key_file = 'keys/{node}'"), MasterKeySource::File("/etc/keys/7".into()));
    let command = source("key_command = ['bin/get', 'node-{node}']");
    assert_eq!(command, MasterKeySource::Command { program: "/etc/bin/get".into(), arguments: vec!["node-7".into()] });
    assert_eq!(format!("{command:?}"), "the key command /etc/bin/get");
    config("key_file = 'k'\nunencrypted_backups = true\n[backup]\nplace = 'b'").unwrap();
}

#[test]
fn configuration_errors_do_not_leak_a_key() {
    let cases = [
        (String::new(), "needs either key_file or key_command"),
        ("key_file = 'k'\nkey_command = ['c']".into(), "needs either"),
        (format!("key_file = '{KEY}'"), "must be the path of a file"),
        (format!("key = '{KEY}'"), "key_file"),
        (format!("key_command = 'echo {KEY}'"), "must be a list"),
        ("key_command = []".into(), "must be a list"),
        ("key_file = 'data/key'".into(), "inside the data directory"),
        ("key_file = 'k'\n[backup]\nplace = 'b'".into(), "add recipients"),
    ];
    for (tables, expected) in cases {
        let error = config(&tables).unwrap_err();
        assert!(error.contains(expected) && !error.contains(&KEY[..8]), "{error}");
    }
}
