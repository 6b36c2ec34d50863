# shellcheck shell=bash
# Runs the parts of scripts/test, and summarises them. A part is a function `part_NAME`. It leaves three files in
# $results: NAME.log, NAME.skipped with a line for each thing that it left out, and NAME.result with its exit code, its
# seconds, and the seconds of CPU time that it and its programs used.

# begin_run DIRECTORY
begin_run() {
    results=$1
    started=()
    rm -rf "$results"
    mkdir -p "$results"
}

minutes() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }

# Sets processor_seconds to the user and system time of this shell's ended children. It prints nothing, since a subshell that
# captured it would have no children.
read_processor_seconds() {
    local fields
    read -ra fields <"/proc/$BASHPID/stat"
    processor_seconds=$(((fields[15] + fields[16]) / $(getconf CLK_TCK)))
}

# record PART COMMAND...: runs the command as that part. Its output is left to the caller.
record() {
    local part=$1 begun=$SECONDS code processor_before
    read_processor_seconds
    processor_before=$processor_seconds
    : >"$results/$part.skipped"
    # This must not run in a condition, where bash would ignore `set -e` in the whole part.
    set +e
    (set -e; MESHSTORE_SKIPPED=$results/$part.skipped "${@:2}")
    code=$?
    set -e
    read_processor_seconds
    echo "$code $((SECONDS - begun)) $((processor_seconds - processor_before))" >"$results/$part.result"
}

# run_in_foreground PART COMMAND...
run_in_foreground() {
    started+=("$1")
    record "$@"
}

run_part() {
    echo "$(minutes $SECONDS) $1: started"
    record "$1" "part_$1" >"$results/$1.log" 2>&1 </dev/null
    echo "$(minutes $SECONDS) $1: $(verdict "$1")"
    grep -aE '[1-9][0-9]* passed' "$results/$1.log" || true
}

# run_parts LANES PART...: runs the parts, at most LANES at a time. A lane that becomes free takes the next part.
run_parts() {
    local lane turn claims
    started+=("${@:2}")
    claims=$(mktemp --directory "$results/claims.XXXXXX")
    groups=()
    trap 'kill -- "${groups[@]}" 2>/dev/null; wait; exit 130' INT TERM HUP
    # With job control each lane is a process group that can be ended as a whole, and its programs do not ignore SIGINT.
    set -m
    for ((lane = 0; lane < $1; lane++)); do
        for ((turn = 2; turn <= $#; turn++)); do
            # mkdir is atomic, so exactly one lane claims each part.
            if mkdir "$claims/$turn" 2>/dev/null; then run_part "${!turn}"; fi
        done &
        groups+=("-$!")
    done
    set +m
    wait
    rm -r "$claims"
}

# verdict PART: passed, incomplete (passed, but left something out), skipped, or FAILED.
verdict() {
    local code=none
    [ ! -f "$results/$1.result" ] || read -r code _ <"$results/$1.result"
    if [ -s "$results/$1.skipped" ]; then
        case $code in 0) echo incomplete ;; "$EXIT_SKIPPED") echo skipped ;; *) echo FAILED ;; esac
    else
        case $code in 0) echo passed ;; *) echo FAILED ;; esac
    fi
}

show_failure() {
    [ -f "$results/$1.log" ] || return 0
    printf '\n== %s failed. The end of %s:\n' "$1" "$results/$1.log"
    tail -n 150 "$results/$1.log"
    # The logs of nodes can push the messages of failed Rust tests far up.
    grep -a -A 4 -m 20 'panicked at' "$results/$1.log" | cut -c 1-400 || true
}

# summarise ALLOWED: fails if a part has failed, or, under CI=true, if a skip matches no pattern of the file ALLOWED.
summarise() {
    local part seconds processor reason passed=0 failed=0 skipped=0
    for part in "${started[@]}"; do [ "$(verdict "$part")" != FAILED ] || show_failure "$part"; done

    printf '\n== summary, after %s\n' "$(minutes $SECONDS)"
    printf '%-29s %7s %9s\n' "" elapsed CPU
    for part in "${started[@]}"; do
        read -r _ seconds processor <"$results/$part.result" || seconds=0 processor=0
        printf '%-17s %-11s %7s %9s\n' "$part" "$(verdict "$part")" "$(minutes "$seconds")" "$(minutes "$processor")"
        case $(verdict "$part") in
        passed) passed=$((passed + 1)) ;;
        FAILED)
            failed=$((failed + 1))
            # For readers who see only the end of a long log.
            { grep -as -m 5 FAIL "$results/$part.log"; grep -as . "$results/$part.log" | tail -n 3; } | cut -c 1-400 | sed 's/^/    /' || true
            ;;
        esac
        while read -r reason; do
            if [ "${CI:-}" = true ] && ! grep -qxEf <(grep -v '^#' "$1") <<<"$part: $reason"; then
                echo "    skipped, which $1 does not allow in CI: $reason"
                failed=$((failed + 1))
            else
                echo "    skipped: $reason"
                skipped=$((skipped + 1))
            fi
        done < <(sort -u "$results/$part.skipped")
    done
    echo "$passed passed, $failed failed, $skipped skipped"
    [ $failed = 0 ]
}
