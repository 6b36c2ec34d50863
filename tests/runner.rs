//! Tests the runner of `scripts/test` with small dummy parts: a run may be green only if everything in it has run and
//! passed.

use std::process::Command;

const SCRIPT: &str = r#"
set -euo pipefail
source tests/support/checks.sh
source tests/support/runner.sh
part_passes() { true; }
part_fails_midway() { echo "the cause"; false; true; }
part_lacks_a_tool() { need no-such-program; }
part_leaves_out() { report_skip "one case"; }
part_gives_no_reason() { exit $EXIT_SKIPPED; }
part_loses_its_lane() { kill -KILL 0; }
part_rust() { "$TEST_PROGRAM" --ignored --exact runner::driven_needs_a_missing_program; }
part_waits() { timeout 60 sh -c 'until [ -e "$DIRECTORY/signal" ]; do sleep 0.01; done'; }
part_signals() { mkdir "$DIRECTORY/signal"; }
begin_run "$DIRECTORY/results"
echo 'leaves_out: one .*' >"$DIRECTORY/allowed"
run_parts 2 "$@"
summarise "$DIRECTORY/allowed"
"#;

struct Run {
    is_green: bool,
    output: String,
}

fn run(ci: &str, parts: &[&str]) -> Run {
    let directory = tempfile::tempdir().unwrap();
    let mut bash = Command::new("bash");
    bash.args(["-c", SCRIPT, "runner"]).args(parts).current_dir(env!("CARGO_MANIFEST_DIR"));
    bash.env("CI", ci).env("DIRECTORY", directory.path()).env("TEST_PROGRAM", std::env::current_exe().unwrap());
    // A broken runner must not kill this test's own group.
    let output = std::os::unix::process::CommandExt::process_group(&mut bash, 0).output().unwrap();
    Run { is_green: output.status.success(), output: String::from_utf8(output.stdout).unwrap() }
}

#[test]
#[ignore = "run by other tests, as a process"]
fn driven_needs_a_missing_program() {
    assert!(!meshstore_test_support::has_program("no-such-program"));
}

#[test]
fn a_failed_part_fails_the_run_and_the_others_still_run() {
    let Run { is_green, output } = run("", &["loses_its_lane", "fails_midway", "passes", "gives_no_reason"]);
    assert!(!is_green && output.ends_with("1 passed, 3 failed, 0 skipped\n"), "{output}");
    assert!(output.split_once("== summary").unwrap().1.contains("the cause"), "{output}");
}

#[test]
fn a_free_lane_takes_the_next_part() {
    let Run { is_green, output } = run("", &["waits", "passes", "signals"]);
    assert!(is_green && output.matches(": started").count() == 3, "{output}");
}

#[test]
fn skips_are_counted_with_their_reasons() {
    let Run { is_green, output } = run("", &["lacks_a_tool", "passes", "leaves_out", "rust"]);
    assert!(is_green && output.ends_with("1 passed, 0 failed, 3 skipped\n"), "{output}");
    for reason in [
        "no-such-program is not installed",
        "one case",
        "runner::driven_needs_a_missing_program: no-such-program is not",
    ] {
        assert!(output.contains(&format!("skipped: {reason}")), "{output}");
    }
}

#[test]
fn in_ci_a_skip_fails_unless_it_is_allowed() {
    assert!(run("true", &["leaves_out"]).is_green);
    for part in ["lacks_a_tool", "rust"] {
        let Run { is_green, output } = run("true", &[part]);
        assert!(!is_green && output.contains("does not allow in CI"), "{output}");
    }
}
