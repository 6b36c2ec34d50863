# shellcheck shell=bash
# The parts of the second tier of scripts/test, and the changes that can break each. Those that guard data come first, since a run
# with a time limit takes them in this order.

second_tier=()
declare -A expected_minutes inputs

# declare_part NAME MINUTES PATHS: MINUTES is its time on two cores; PATHS are pathspecs for git.
declare_part() {
    second_tier+=("$1")
    # shellcheck disable=SC2034
    expected_minutes[$1]=$2
    inputs[$1]="$3 scripts/test tests/support/checks.sh"
}

# affected_parts COMMIT: prints the parts that the changes since that commit can break.
affected_parts() {
    local part paths
    for part in "${second_tier[@]}"; do
        read -ra paths <<<"${inputs[$part]}"
        git diff --quiet "$1" -- "${paths[@]}" || echo "$part"
    done
}

api="Cargo.lock proto src/api"
client="$api src/client"
server="$api src/platform src/store src/core src/raft src/node src/domain src/notation src/server :!src/server/edges/console/page"
cluster="$client $server src/dev src/cli"
rust_suites="$cluster src/check src/etcd tests/support/*.rs tests/library.rs tests/processes.rs .config"
etcd="proto src/etcd src/core src/node/watch src/server/*/etcd* tests/etcd"

declare_part chaos 4 "$rust_suites tests/chaos"
declare_part simulation-long 5 "$rust_suites tests/simulation tests/regress/simulation.txt"
declare_part upgrade 3 "$rust_suites scripts/upgrade tests/cluster/upgrade.rs"
declare_part chaos-regress 6 "$rust_suites tests/chaos tests/regress/chaos.txt"
declare_part load 3 "$rust_suites src/embedded tests/cluster tests/contract"
declare_part instructions 6 "$client $server src/etcd benches/compare benches/budgets.json"
declare_part client 1 "$client Cargo.toml src/lib.rs src/exports"
declare_part rustdoc 2 "Cargo.toml proto src tests/support clients/*/native/* scripts/documented"
declare_part cluster-kinds 4 "$rust_suites tests/contract"
declare_part python-long 1 "$cluster clients/python docs/guides/python.md docs/guides/faults.md"
declare_part javascript-long 2 "$cluster src/embedded clients/javascript tests/contract/storage docs/guides/javascript.md docs/guides/tables.md"
declare_part go-long 1 "$cluster clients/go docs/guides/go.md"
declare_part engines 3 "$cluster src/etcd clients/python clients/go tests/engines docs/guides/services.md"
declare_part console-long 4 "$cluster console examples/data clients/javascript/src/testing.ts clients/javascript/tests/support"
declare_part benches 1 "Cargo.toml Cargo.lock src benches/*.rs"
declare_part etcdctl 2 "$etcd src/cli/commands/etcd*"
declare_part databases 4 "proto clients/javascript tests/contract/storage tests/released/*/backends/*"
declare_part alerts 2 "src/platform/metrics* src/node/monitor src/server/edges/http tests/alerts packaging/prometheus docs/reference/alerts.md"
declare_part packages 3 "Cargo.toml src/cli clients/python clients/javascript tests/packages scripts/package packaging"
declare_part fastapi 3 "$client src/dev clients/python tests/fastapi examples/fastapi"
declare_part bundlers 5 "clients/javascript tests/bundlers examples/nextjs"
declare_part recipes 4 "proto src/server/edges tests/recipes scripts/recipes docs/guides/grpc"
declare_part api-reference 1 "clients/python/meshstore clients/javascript/src scripts/api-reference"
declare_part compare 3 "$client src/exports benches/compare"
declare_part targets 7 "Cargo.lock src clients/*/native/* clients/*/Cargo.toml tests/targets"
declare_part etcd-clients 6 "$etcd"
declare_part etcd-kubernetes 2 "$etcd"
declare_part patroni 3 "$etcd"
declare_part kubernetes 2 "src/node src/platform/config src/cli tests/kubernetes packaging/kubernetes docs/guides/kubernetes.md"
declare_part kubernetes-tokens 1 "src/platform/security src/client/credentials tests/kubernetes docs/guides/kubernetes.md"
