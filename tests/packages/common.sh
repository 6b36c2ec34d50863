# shellcheck shell=bash
# What the checks of the packages share.

fail() {
    echo "failed: $*" >&2
    exit 1
}

# same WHAT EXPECTED FOUND
same() { [ "$2" = "$3" ] || fail "$1: expected '$2', found '$3'"; }

# contains WHAT PART TEXT
contains() { [[ $3 == *"$2"* ]] || fail "$1: no '$2' in: $3"; }

# missing TOOL...: prints those that are not installed.
missing() {
    local tool
    for tool; do command -v "$tool" >/dev/null || printf '%s ' "$tool"; done
}

# install_tools TOOL:PACKAGE...: installs those that are missing, if this is root on a machine with apt.
install_tools() {
    local tool to_install=()
    for tool; do command -v "${tool%:*}" >/dev/null || to_install+=("${tool#*:}"); done
    if [ ${#to_install[@]} -gt 0 ] && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        echo "installing ${to_install[*]}"
        { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${to_install[@]}"; } >/dev/null || true
    fi
}
