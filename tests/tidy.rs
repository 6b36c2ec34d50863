//! Checks the house rules that the compiler does not: which module may import which, where each crate may be used, how
//! modules are laid out, that no code depends on the wording of an error, and that no unfinished code is merged. Every message names
//! file, line and rule.
//!
//! Paths are found in the text: comments and strings are blanked out, and `use` trees are expanded. Everything from the first
//! unit test of a file on is ignored, since tests may use what they like.

use std::{
    collections::BTreeSet,
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

use regex::Regex;

/// Paths and the only files or folders that may use them. The manifests define the dependencies between crates, which cargo enforces;
/// these are the finer rules.
const ALLOWED_USES: &[(&str, &[&str])] = &[
    ("sled", &["src/store/index/sled"]),
    ("bincode", &["src/store/codec.rs"]),
    // The CLI reads the user's files, and writes TLS files. The configuration reads its own file. sled opens its files
    // itself. `dev`, its reports and its fixture are not part of a node.
    (
        "std::fs",
        &[
            "src/platform/",
            "src/cli/",
            "src/dev/",
            "src/check/report/",
            "src/check/workloads/outboxes.rs",
            "src/client/credentials/source.rs",
            "src/client/mesh/run/cache.rs",
            "src/client/mesh/run/outbox/file.rs",
            "src/client/testing.rs",
            "src/main.rs",
            "src/store/index/sled",
            "src/api/build.rs",
            "src/etcd/build.rs",
        ],
    ),
    ("redb", &["src/client/mesh/run/outbox/file.rs"]),
    ("object_store", &["src/server/backup/bucket.rs", "src/server/backup/location.rs"]),
    ("encoding_rs", &["src/api/model/formats/text_file.rs"]),
    ("age", &["src/server/backup/encryption.rs"]),
    ("rcgen", &["src/platform/security/"]),
    ("serde_saphyr", &["src/domain/yaml/"]),
    ("jsonschema", &["src/domain/registry/", "src/domain/documents/schema/"]),
    // Seals of the audit trail, and the UUIDs that schemas generate, are SHA-256.
    (
        "ring",
        &["src/platform/security/", "src/platform/encryption/", "src/domain/audit/", "src/domain/documents/schema/"],
    ),
    ("tokio_rustls", &["src/platform/security/"]),
    ("x509_parser", &["src/platform/security/"]),
    ("std::time::SystemTime", &["src/platform/", "src/client/mesh/run/"]),
    ("std::time::Instant", &["src/platform/"]),
    ("rustix::time", &["src/api/uptime.rs"]),
    // macOS lacks these, or they mean something else there.
    ("std::os::linux", &["src/platform/os/"]),
    ("rustix::fs::fallocate", &["src/platform/os/"]),
    ("rustix::fs::statfs", &["src/platform/os/"]),
    ("rustix::fs::fstatfs", &["src/platform/os/"]),
    ("rustix::process::set_parent_process_death_signal", &["src/platform/os/"]),
];

/// Text that ties code to one operating system, in strings, too.
const SYSTEM_SPECIFIC: &[&str] = &["target_os", "target_vendor", "\"/proc\"", "/proc/", "/sys/", "/dev/shm"];
/// Where such text is allowed. The clock is separate because clients use it.
const SYSTEM_SPECIFIC_PATHS: &[&str] = &["src/platform/os/", "src/api/uptime.rs"];

/// Paths that may not be used in these files or folders, with the reason.
const BANNED: &[(&str, &[&str], &str)] = &[
    ("meshstore_api::limits", &["src/core/"], "a limit may change with a release, what apply does may not"),
    ("tonic", &["src/api/model/"], "the model is plain data"),
    ("tokio", &["src/api/model/"], "the model is plain data"),
    ("tonic", &["src/server/execution/"], "it also serves stores that have no network"),
    ("rustix::fs::fsync", &["src/"], "on macOS it is not durable, unlike `File::sync_all`"),
    ("rustix::fs::fdatasync", &["src/"], "macOS lacks it, unlike `File::sync_data`"),
];

/// The folders of the server. Each may import only those after it.
const SERVER_FOLDERS: &[&str] = &["supervisor", "edges", "services", "middleware", "protocol", "backup", "execution"];

/// The same for all modules of the domain.
const DOMAIN_MODULES: &[&str] = &[
    // Features that span layers.
    "erasure",
    "transaction",
    "outcome",
    "history",
    "watch",
    // Layers.
    "registry",
    "lock",
    "lease_keys",
    "kv",
    "documents",
    "presence",
    "mesh",
    "topology",
    "policy",
    "audit",
    "backups",
    "refusal",
    "consensus_log",
    "lease",
    // Building blocks.
    "search",
    "query",
    "watch_filter",
    "erasure_state",
    "ages",
    "large_deletion",
    "scopes",
    "list",
    "yaml",
    "json",
    "check",
    "write",
];

/// Ways to branch on the wording of an error, by the extension of the source files. Programs use its variant and its cause.
const WORDING_TESTS: &[(&str, &str)] = &[
    ("rs", r"\b(reason|rule|waiting_for|detail|alarm|message\(\))\.(contains|\w+_with|strip_\w+|trim_\w+_matches)\("),
    ("rs", r"\b(error|fault|status|refusal)\.to_string\(\)\.(contains|\w+_with|strip_\w+)\("),
    ("rs", r"\bmessage\(\) [!=]=|\bif (reason|rule|waiting_for|detail) [!=]= .*=>|\.\. \} if (reason|rule) [!=]="),
    ("go", r"strings\.(Contains|HasPrefix|HasSuffix|Cut\w*)\([\w.()]*(Error\(\)|[Mm]essage(\(\))?|[Rr]eason),"),
    ("py", r"\bin str\((error|exception)\)|\bstr\((error|exception)\)\.(starts|ends)with\("),
    ("ts", r"\b(message|rawMessage|reason)\.(includes|startsWith|endsWith|match)\(|\.test\([\w.]*(essage|reason)\)"),
];
/// Where those are looked for.
const PRODUCT_FOLDERS: &[&str] = &[
    "src",
    "clients/go",
    "clients/javascript/native",
    "clients/javascript/src",
    "clients/python/meshstore",
    "clients/python/native",
    "console/src",
];
/// Files that read the errors of others, which have no code: of TLS, sled, MongoDB and Redis. In etcd's protocol the text is the code.
const READ_FOREIGN_ERRORS: &[&str] = &[
    "clients/go/errors.go",
    "clients/javascript/src/backends/databases/mongodb.ts",
    "clients/javascript/src/backends/databases/redis.ts",
    "src/etcd/errors.rs",
    "src/store/index/sled/mod.rs",
];

/// Words that mark unfinished code. They are forbidden in comments, too.
const UNFINISHED: &[&str] = &["todo!", "unimplemented!", "simplified", "for now"];

/// A source file: its path from the root of the package, its text, and its code without comments, strings and tests.
struct Source {
    path: String,
    text: String,
    code: String,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The paths of the files below a folder, from the root of the package.
fn files_in(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut open = vec![root().join(folder)];
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path: PathBuf = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else {
                found.push(path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned());
            }
        }
    }
    found.sort();
    found
}

fn sources() -> Vec<Source> {
    let read = |path: String| {
        let text = fs::read_to_string(root().join(&path)).unwrap();
        let code = without_tests(&code_of(&text));
        Source { path, text, code }
    };
    let found: Vec<_> = files_in("src").into_iter().filter(|path| path.ends_with(".rs")).map(read).collect();
    assert!(found.len() > 10, "the sources are in src");
    found
}

fn is_test(path: &str) -> bool {
    path.split('/').any(|part| part == "tests" || part == "tests.rs")
}

/// Replaces comments and the content of strings and characters with spaces. Line breaks stay.
fn code_of(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    let chars: Vec<char> = text.chars().collect();
    let blank = |c: char| if c == '\n' { '\n' } else { ' ' };
    let mut at = 0;
    while at < chars.len() {
        let rest = &chars[at..];
        let length = match rest {
            ['/', '/', ..] => rest.iter().position(|c| *c == '\n').unwrap_or(rest.len()),
            ['/', '*', ..] => block_comment(rest),
            ['r', '"', ..] | ['r', '#', '"', ..] | ['r', '#', '#', ..] if !after_word(&chars, at) => raw_string(rest),
            ['"', ..] => string(rest),
            ['\'', '\\', ..] => 2 + rest[2..].iter().skip(1).position(|c| *c == '\'').map_or(1, |end| end + 2),
            ['\'', _, '\'', ..] => 3,
            [c, ..] => {
                code.push(*c);
                at += 1;
                continue;
            }
            [] => break,
        };
        code.extend(rest.iter().take(length).map(|c| blank(*c)));
        at += length;
    }
    code
}

fn after_word(chars: &[char], at: usize) -> bool {
    at > 0 && (chars[at - 1].is_alphanumeric() || chars[at - 1] == '_')
}

fn block_comment(rest: &[char]) -> usize {
    let mut depth = 0;
    let mut at = 0;
    while at < rest.len() {
        match rest[at..] {
            ['/', '*', ..] => (depth, at) = (depth + 1, at + 2),
            ['*', '/', ..] => (depth, at) = (depth - 1, at + 2),
            _ => at += 1,
        }
        if depth == 0 {
            break;
        }
    }
    at
}

fn string(rest: &[char]) -> usize {
    let mut at = 1;
    while at < rest.len() && rest[at] != '"' {
        at += if rest[at] == '\\' { 2 } else { 1 };
    }
    at + 1
}

fn raw_string(rest: &[char]) -> usize {
    let hashes = rest[1..].iter().take_while(|c| **c == '#').count();
    let text: String = rest.iter().collect();
    let open = 2 + hashes;
    let close = format!("\"{}", "#".repeat(hashes));
    let after: String = text.chars().skip(open).collect();
    after.find(&close).map_or(rest.len(), |end| open + after[..end].chars().count() + close.len())
}

/// The code before the module of unit tests, which is always the last item.
fn without_tests(code: &str) -> String {
    let mut kept = String::new();
    let lines: Vec<&str> = code.lines().collect();
    for (at, line) in lines.iter().enumerate() {
        let next = lines.get(at + 1).map_or("", |line| line.trim());
        if line.trim() == "#[cfg(test)]" && next.starts_with("mod ") && next.ends_with('{') {
            break;
        }
        writeln!(kept, "{line}").unwrap();
    }
    kept
}

/// Every path in the code that begins with `first`, with its line. `use` trees are expanded.
fn paths(code: &str, first: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices(first) {
        let before = &code[..at];
        let after = &code[at + first.len()..];
        let joined = before.ends_with("::") && !before.ends_with(" ::") || before.ends_with('.');
        let inside = before.ends_with(|c: char| c.is_alphanumeric() || c == '_') || joined;
        let names_all = before.ends_with("use ") && (after.starts_with(';') || after.starts_with(" as "));
        if inside || is_own(before) || !(after.starts_with("::") || names_all) {
            continue;
        }
        let mut unfolded = Vec::new();
        match after.strip_prefix("::") {
            Some(rest) => drop(unfold(rest, first, &mut unfolded)),
            None => unfolded.push((0, first.to_owned())),
        }
        let line = before.matches('\n').count() + 1;
        found.extend(unfolded.into_iter().map(|(below, path)| (line + below, path)));
    }
    found
}

/// Whether the text ends within a `use` tree of this crate's own modules, which may have the names of other crates.
fn is_own(before: &str) -> bool {
    let statement = before.rsplit(';').next().unwrap_or_default();
    let tree = statement.rfind("use ").map(|at| &statement[at + 4..]);
    tree.is_some_and(|tree| ["self::{", "super::{", "crate::{"].iter().any(|own| tree.starts_with(own)))
}

/// Expands the `use` tree at the beginning of `text`. Returns its length.
fn unfold(text: &str, prefix: &str, found: &mut Vec<(usize, String)>) -> usize {
    let word: String = text.chars().take_while(|c| c.is_alphanumeric() || *c == '_' || *c == '*').collect();
    let path = format!("{prefix}::{word}");
    if !word.is_empty() {
        return match text[word.len()..].strip_prefix("::") {
            Some(rest) => word.len() + 2 + unfold(rest, &path, found),
            None => {
                found.push((0, path));
                word.len()
            }
        };
    }
    if !text.starts_with('{') {
        found.push((0, prefix.to_owned()));
        return 0;
    }
    let mut at = 1;
    while at < text.len() && !text[at..].starts_with('}') {
        if text[at..].starts_with(|c: char| c.is_whitespace() || c == ',') {
            at += 1;
            continue;
        }
        let below = text[..at].matches('\n').count();
        let mut inner = Vec::new();
        at += unfold(&text[at..], prefix, &mut inner).max(1);
        // Skips ` as name`.
        at += text[at..].find([',', '}', '{']).unwrap_or(0);
        found.extend(inner.into_iter().map(|(line, path)| (line + below, path)));
    }
    at + 1
}

fn begins(path: &str, with: &str) -> bool {
    path.strip_prefix(with).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

fn assert_none_broken(broken: &[String]) {
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

#[test]
fn restricted_paths_are_used_only_where_allowed() {
    let mut broken = Vec::new();
    for source in sources().iter().filter(|source| !is_test(&source.path)) {
        let named = |path: &str| -> Vec<usize> {
            let first = path.split("::").next().unwrap();
            let found = paths(&source.code, first).into_iter();
            found.filter(|(_, found)| begins(found, path)).map(|(line, _)| line).collect()
        };
        let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| source.path.starts_with(prefix));
        for (path, allowed) in ALLOWED_USES.iter().filter(|(_, allowed)| !is_in(allowed)) {
            for line in named(path) {
                broken.push(format!("{}:{line}: `{path}` belongs in {}", source.path, allowed.join(", ")));
            }
        }
        for (path, _, reason) in BANNED.iter().filter(|(_, prefixes, _)| is_in(prefixes)) {
            for line in named(path) {
                broken.push(format!("{}:{line}: `{path}` may not be used here: {reason}", source.path));
            }
        }
    }
    assert_none_broken(&broken);
}

/// Compiling for macOS would catch neither a Linux-only file path nor a step that is omitted on macOS.
#[test]
fn os_specific_code_is_confined_to_one_module() {
    let mut broken = Vec::new();
    let is_exempt = |path: &str| is_test(path) || SYSTEM_SPECIFIC_PATHS.iter().any(|prefix| path.starts_with(prefix));
    for Source { path, text, .. } in sources().iter().filter(|source| !is_exempt(&source.path)) {
        let text = without_tests(text);
        for (line, content) in (1..).zip(text.lines()).filter(|(_, content)| !content.trim().starts_with("//")) {
            for word in SYSTEM_SPECIFIC.iter().filter(|word| content.contains(**word)) {
                broken.push(format!("{path}:{line}: `{word}` belongs in src/platform/os/, with a way for macOS"));
            }
        }
    }
    assert_none_broken(&broken);
}

#[test]
fn no_code_branches_on_the_wording_of_an_error() {
    let tests: Vec<_> = WORDING_TESTS.iter().map(|(language, test)| (*language, Regex::new(test).unwrap())).collect();
    let language_of = |path: &str| path.rsplit('.').next().unwrap().replace("tsx", "ts");
    let tests_wording =
        |language: &str, line: &str| tests.iter().any(|(of, test)| *of == language && test.is_match(line));
    for (language, line) in [
        ("rs", r#"Error::Unavailable { reason, .. } if reason.contains("stopping") => STOPPED,"#),
        ("rs", "matches!(error, Error::Unavailable { reason, .. } if reason == NO_QUORUM)"),
        ("rs", "Err(error) if error.to_string().contains(UNKNOWN_CALL) => {}"),
        ("go", r#"if strings.Contains(e.Message, "may have been applied") {"#),
        ("py", r#"if "stopping" in str(error):"#),
        ("ts", "const isSlow = /^the disk/.test(reason);"),
    ] {
        assert!(tests_wording(language, line), "{line}");
    }
    let is_checked = |path: &String| {
        let is_go_test = path.ends_with("_test.go") || path.contains("/internal/test");
        let is_source = tests.iter().any(|(language, _)| *language == language_of(path));
        is_source && !is_test(path) && !is_go_test && !READ_FOREIGN_ERRORS.contains(&path.as_str())
    };
    let mut broken = Vec::new();
    for path in PRODUCT_FOLDERS.iter().flat_map(|folder| files_in(folder)).filter(is_checked) {
        let language = language_of(&path);
        let text = without_tests(&fs::read_to_string(root().join(&path)).unwrap());
        for (line, _) in (1..).zip(text.lines()).filter(|(_, content)| tests_wording(&language, content)) {
            broken.push(format!("{path}:{line}: depends on the wording of an error; give the error a `Cause`"));
        }
    }
    assert_none_broken(&broken);
}

#[test]
fn no_check_needs_a_debug_build() {
    let mut broken = Vec::new();
    for Source { path, code, .. } in &sources() {
        for (line, _) in (1..).zip(code.lines()).filter(|(_, content)| content.contains("debug_assert")) {
            broken.push(format!("{path}:{line}: tests are built without debug assertions; return an error instead"));
        }
    }
    assert_none_broken(&broken);
}

#[test]
fn every_file_has_a_module_doc_and_no_unfinished_marker() {
    let mut broken = Vec::new();
    for Source { path, text, .. } in &sources() {
        for (line, content) in (1..).zip(text.lines()) {
            for word in UNFINISHED.iter().filter(|word| content.to_lowercase().contains(**word)) {
                broken.push(format!("{path}:{line}: `{word}`: finish it, or say what it does"));
            }
        }
        if !text.starts_with("//!") {
            broken.push(format!("{path}:1: begins without its story (`//! ...`: what, why so, its invariants)"));
        }
    }
    assert_none_broken(&broken);
}

/// A rule about a renamed folder would pass vacuously.
#[test]
fn every_path_in_a_rule_exists() {
    let sources = sources();
    let allowed = ALLOWED_USES.iter().flat_map(|(_, prefixes)| *prefixes);
    let banned = BANNED.iter().flat_map(|(_, prefixes, _)| *prefixes);
    let server = SERVER_FOLDERS.iter().map(|folder| format!("src/server/{folder}"));
    let prefixes = allowed.chain(banned).chain(SYSTEM_SPECIFIC_PATHS).map(ToString::to_string).chain(server);
    let missing = prefixes.filter(|prefix| !sources.iter().any(|source| source.path.starts_with(prefix)));
    assert_none_broken(
        &missing.map(|prefix| format!("tests/tidy.rs names {prefix}, which does not exist")).collect::<Vec<_>>(),
    );
}

/// The path of a file's module in the crate with this folder; `None` for a file of another crate.
fn module_of<'a>(source: &'a Source, folder: &str) -> Option<Vec<&'a str>> {
    let file = source.path.strip_prefix(folder)?.strip_suffix(".rs")?;
    Some(file.split('/').filter(|name| *name != "mod").collect())
}

/// The imports in a crate that refer to an earlier module in `modules`.
fn upward_imports(folder: &str, modules: &[&str]) -> Vec<String> {
    let mut broken = Vec::new();
    for source in sources().iter().filter(|source| !is_test(&source.path)) {
        let Some(module) = module_of(source, folder) else { continue };
        let Some(level) = modules.iter().position(|name| *name == module[0]) else { continue };
        let relative_root = "super::".repeat(module.len());
        for (line, path) in [paths(&source.code, "crate"), paths(&source.code, "super")].concat() {
            let Some(from_root) = path.strip_prefix("crate::").or(path.strip_prefix(&relative_root)) else { continue };
            if modules[..level].iter().any(|above| begins(from_root, above)) {
                broken.push(format!("{}:{line}: `{path}` is above this module", source.path));
            }
        }
    }
    broken
}

#[test]
fn imports_in_the_server_run_one_way() {
    assert_none_broken(&upward_imports("src/server/", SERVER_FOLDERS));
}

#[test]
fn imports_in_the_domain_run_one_way() {
    assert_none_broken(&upward_imports("src/domain/", DOMAIN_MODULES));
    let sources = sources();
    let found: BTreeSet<_> = sources.iter().filter_map(|source| Some(module_of(source, "src/domain/")?[0])).collect();
    let listed = DOMAIN_MODULES.iter().copied().chain(["lib", "testing", "tests"]).collect();
    assert_eq!(found, listed, "DOMAIN_MODULES must list every module");
}

#[test]
fn modules_have_one_style() {
    let mut broken = Vec::new();
    for Source { path, .. } in &sources() {
        let file = root().join(path);
        if file.with_extension("").is_dir() {
            broken.push(format!("{path}: a module with children is the `mod.rs` of its folder"));
        } else if file.ends_with("mod.rs") && fs::read_dir(file.parent().unwrap()).unwrap().count() == 1 {
            broken.push(format!("{path}: a module without children needs no folder"));
        }
    }
    assert_none_broken(&broken);
}

/// Each dependency must have a comment, on the line before it or at the end of its own line.
#[test]
fn every_dependency_is_explained() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let mut broken = Vec::new();
    let mut section = "";
    let mut before = "";
    for (number, line) in (1..).zip(manifest.lines()) {
        if let Some(header) = line.strip_prefix('[') {
            section = header.trim_end_matches(']');
        } else if section == "workspace.dependencies"
            && let Some((name, value)) = line.split_once(" = ")
            && !line.starts_with([' ', '#'])
            && !name.starts_with("meshstore-")
            && !before.starts_with("# ")
            && !value.contains(" # ")
        {
            broken.push(format!("Cargo.toml:{number}: a comment must say what `{name}` is for"));
        }
        before = line;
    }
    assert_none_broken(&broken);
}

#[test]
fn the_source_scanner_parses_code_correctly() {
    let code =
        code_of("a \"sled::x\" b // crate::rpc\nr#\"crate::a\"# '\"' crate::model /* sled:: /* */ */ 'a: &'a str\n");
    assert_eq!(paths(&code, "sled"), []);
    assert_eq!(paths(&code, "crate"), [(2, "crate::model".to_owned())]);
    let code = "use crate::{\n    error::{Error, Fault},\n    model::{self, key as k, Key},\n    state,\n};\nstd::fs::read();\nx::std::y;";
    let named: Vec<_> = paths(code, "crate").into_iter().map(|(line, path)| format!("{line} {path}")).collect();
    let expected = [
        "2 crate::error::Error",
        "2 crate::error::Fault",
        "3 crate::model::self",
        "3 crate::model::key",
        "3 crate::model::Key",
        "4 crate::state",
    ];
    assert_eq!(named, expected);
    assert_eq!(paths(code, "std"), [(6, "std::fs::read".to_owned())]);
    assert_eq!(paths("use sled;", "sled"), [(1, "sled".to_owned())]);
    assert_eq!(paths("use self::{\n    a,\n    sled::Sled,\n};", "sled"), []);
    assert_eq!(without_tests("a\n#[cfg(test)]\nmod tests {\nb"), "a\n");
}

/// The console would hide an unknown write operation under "only changes", and name the wrong rule when it is refused.
#[test]
fn the_console_knows_every_audited_operation() {
    let path = "console/src/pages/audit/operations.ts";
    let text = fs::read_to_string(root().join(path)).unwrap();
    let unknown = meshstore_api::model::audit::OPERATIONS.iter().filter(|name| !text.contains(&format!("'{name}'")));
    assert_none_broken(&unknown.map(|name| format!("{path}: list the operation {name}")).collect::<Vec<_>>());
}
