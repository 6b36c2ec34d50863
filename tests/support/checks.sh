# shellcheck shell=bash
# What the scripts that check meshstore share: tiers, skipping, installing tools, and assertions.

# Downloads and builds that are kept between runs, outside of the clone.
# shellcheck disable=SC2034
cache=${MESHSTORE_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/meshstore-ci}

# The commit of the release from which a rolling upgrade is supported.
# shellcheck disable=SC2034
latest_release=70f14f1c

# The exit code of a check that this machine cannot run, as in Automake and Meson.
EXIT_SKIPPED=77

# report_skip REASON: reports that something is left out, and continues. scripts/test collects these lines, and those of
# skip.rs.
report_skip() {
    echo "SKIPPED $*" >&2
    [ -z "${MESHSTORE_SKIPPED:-}" ] || echo "$*" >>"$MESHSTORE_SKIPPED"
}

# skip REASON: skips the rest of the check.
skip() {
    report_skip "$@"
    exit $EXIT_SKIPPED
}

fail() {
    echo "failed: $*" >&2
    exit 1
}

# same WHAT EXPECTED FOUND
same() { [ "$2" = "$3" ] || fail "$1: expected '$2', found '$3'"; }

# contains WHAT PART TEXT
contains() { [[ $3 == *"$2"* ]] || fail "$1: no '$2' in: $3"; }

# Sets `tier` to the tests that are wanted, first or second, and `jobs` to the number of processes that a check may keep busy.
read_test_settings() {
    tier=${MESHSTORE_TEST_TIER:-first}
    jobs=${MESHSTORE_TEST_JOBS:-2}
    [[ $tier =~ ^(first|second)$ ]] || fail "MESHSTORE_TEST_TIER must be first or second, not '$tier'"
    [[ $jobs =~ ^[1-9][0-9]*$ ]] || fail "MESHSTORE_TEST_JOBS must be a positive number, not '$jobs'"
    # The thread pools of Go's tools, tsc, esbuild and buf, and of ruff.
    export GOMAXPROCS=$jobs RAYON_NUM_THREADS=$jobs
    export MESHSTORE_TEST_TIER=$tier MESHSTORE_TEST_JOBS=$jobs
}

# need PROGRAM...: skips the check unless all are installed.
need() {
    local program
    for program; do command -v "$program" >/dev/null || skip "$program is not installed"; done
}

need_node() {
    need node npm
    node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' || skip "Node.js is older than version 26"
}

# need_python MINOR: PYTHON, or else python3, must be at least version 3.MINOR.
need_python() {
    "${PYTHON:-python3}" -c "import ensurepip, sys; assert sys.version_info >= (3, $1)" 2>/dev/null ||
        skip "${PYTHON:-python3} is not Python 3.$1 or newer with the module venv"
}

# isolated COMMAND...: runs the command in new namespaces, so that its ports, mounts and processes are cleaned up when
# it exits.
isolated() {
    local unshare=(unshare --net --mount --pid --fork --kill-child --mount-proc)
    "${unshare[@]}" true || skip "this user cannot make namespaces"
    "${unshare[@]}" "$@"
}

# locked DIRECTORY COMMAND...: runs it in a subshell, while no other check holds the lock of that directory.
locked() (
    mkdir -p "$1"
    exec 9<"$1"
    flock 9
    "${@:2}" 9<&-
)

# install_debian PACKAGE...: installs those that are missing, if this is root on a machine with apt. It never fails:
# whatever needs a package reports its absence. The lock is for checks that run concurrently.
install_debian() (
    [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null || exit 0
    absent=()
    for package; do
        [ "$(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || absent+=("$package")
    done
    [ ${#absent[@]} -gt 0 ] || exit 0
    echo "installing ${absent[*]}"
    DEBIAN_FRONTEND=noninteractive flock --close /var/cache/apt \
        sh -c 'apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@"' - "${absent[@]}" >/dev/null || true
)

# install_conda DIRECTORY PACKAGE...: installs programs of conda-forge in DIRECTORY/programs/bin, or skips the check.
install_conda() {
    local directory=$1 specs=("${@:2}")
    [ "$(cat "$directory/programs/complete" 2>/dev/null)" != "${specs[*]}" ] || return 0
    command -v micromamba >/dev/null || skip "there is no micromamba to install ${specs[*]}"
    rm -rf "$directory/programs"
    CONDA_PKGS_DIRS=$directory/packages XDG_CACHE_HOME=$directory/packages micromamba create --quiet --yes \
        --root-prefix "$directory/mamba" --prefix "$directory/programs" --channel conda-forge "${specs[@]}" ||
        skip "micromamba cannot install ${specs[*]} on this machine"
    rm -rf "$directory/packages"
    echo "${specs[*]}" >"$directory/programs/complete"
}

# use_venv DIRECTORY REQUIREMENTS: puts a virtual environment with the packages of that file on the PATH.
use_venv() {
    locked "$1" install_venv "$1/venv" "$(<"$2")"
    export PATH=$1/venv/bin:$PATH PYTHONPYCACHEPREFIX=$1/bytecode MYPY_CACHE_DIR=$1/mypy
    # Container images often set this variable. With PYTHONPYCACHEPREFIX, every start of Python would then recompile the
    # standard library.
    unset PYTHONDONTWRITEBYTECODE
}

# install_venv DIRECTORY TEXT: creates a virtual environment with these requirements, unless it has them.
install_venv() {
    [ "$2" != "$(cat "$1/requirements.txt" 2>/dev/null)" ] || return 0
    "${PYTHON:-python3}" -m venv --clear "$1"
    "$1/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement <(echo "$2")
    echo "$2" >"$1/requirements.txt"
}

# Installs the locked npm packages of the current directory, unless they are installed and unchanged.
install_node_modules() {
    local stamp=node_modules/.installed.sha256
    ! sha256sum --check --status $stamp 2>/dev/null || return 0
    # Without scripts, since keyv's test suite depends on sqlite3, which it does not use and which would be compiled.
    npm ci --ignore-scripts --no-audit --no-fund --prefer-offline --loglevel=error
    sha256sum package.json package-lock.json node_modules/.package-lock.json >$stamp
}

# Lints and type-checks the current directory, as its pyproject.toml says.
lint_python() {
    ruff check --quiet --no-cache
    ruff format --quiet --no-cache --diff
    mypy
}
