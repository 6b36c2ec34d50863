"""The commands for members, maintenance, users and roles. Each function runs once on each side."""

import re

from commands.shell import Shell, in_any_order
from servers import Node, ProcessNode, until


def _status_row(output: str) -> str:
    """Masks the id, and the term and indexes of Raft."""
    output = re.sub(r"(ADDRESS\W+)[0-9a-fID]+", r"\1ID", output)
    return in_any_order(re.sub(r"(?<=[,|] )\d+(?=,| \|)", "N", output))


def _hashes(output: str) -> str:
    """Masks the hashes, and appends the number of distinct ones: all members must have the same hash."""
    different = len(set(re.findall(r"\d+$", output, re.MULTILINE)))
    return re.sub(r"\d+", "N", output) + f"{different} different\n"


def _members(output: str) -> str:
    """Masks the names and ignores the order, since members are sorted by id."""
    return in_any_order(re.sub(r"node-\d", "NAME", output))


def endpoints(shell: Shell) -> None:
    shell.names["hashed"] = shell.ask("put h 1")["header"]["revision"]
    for node in shell.cluster.nodes:
        shell.at(node).quiet("get h")
    shell.run("endpoint health")
    shell.run("endpoint health --cluster -w json")
    shell.run("endpoint status -w json")
    shell.run("endpoint status --cluster", shape=_status_row)
    shell.run("endpoint status -w table", shape=_status_row)
    shell.run("endpoint hashkv --cluster --rev={hashed}", shape=_hashes)
    shell.run("endpoint hashkv -w json")
    shell.run("endpoint hashkv --rev=99999999")
    shell.each("""
        alarm list
        alarm disarm
        defrag
        defrag --cluster
    """)


def snapshots(shell: Shell) -> None:
    """`status` and `restore` only read the file."""
    shell.run("snapshot save saved.db")
    shell.run("snapshot status saved.db")
    shell.run("snapshot restore saved.db --data-dir=restored")


def _id(node: Node) -> str:
    return f"{int(node.status()['header']['member_id']):x}"


def leadership(shell: Shell) -> None:
    leader = shell.cluster.leader()
    follower = shell.cluster.follower()
    shell.names["follower"] = _id(follower)
    shell.at(leader).run("move-leader 1234")
    shell.at(follower).run("move-leader {follower} # at a follower")
    shell.at(leader).run("move-leader {follower}")
    until("the new leader", follower.leads)


def _newcomer(shell: Shell) -> Node:
    """A fourth node, which is not started. etcdctl adds it, so `meshstore dev` must not."""
    cluster = shell.cluster
    client = cluster.reserve()
    peer = cluster.reserve()
    health = cluster.reserve()
    if shell.is_ours:
        flags = ["serve", "--config=dev.toml", "--node=4", "--data=node-4"]
        flags += [f"--client={client}", f"--peer={peer}", f"--http={health}"]
    else:
        peers = [f"node-{node.number}=http://{node.peer}" for node in cluster.nodes] + [f"node-4=http://{peer}"]
        flags = ["--name=node-4", "--unsafe-no-fsync", "--initial-cluster-state=existing"]
        flags += [f"--initial-cluster={','.join(peers)}", f"--listen-metrics-urls=http://{health}"]
        flags += [f"--{name}-client-urls=http://{client}" for name in ("listen", "advertise")]
        flags += [f"--{name}-peer-urls=http://{peer}" for name in ("listen", "initial-advertise")]
    path = "/readyz" if shell.is_ours else "/health"
    return ProcessNode(4, client, peer, (health, path), cluster, [str(cluster.program), *flags])


def _settings(output: str) -> str:
    return re.sub(r"(?:node-\d|absent)=", "NAME=", output)


def _when_ready(shell: Shell, line: str) -> None:
    """Retries a command that is refused until the new node is up, or has caught up.

    Only the last attempt is recorded.
    """

    def succeeds() -> bool:
        shell.run(line, shape=_settings)
        return not shell.transcript[-1][1].endswith(("exit 1\n", "exit 2\n")) or not shell.transcript.pop()

    until(line, succeeds)


def _list(shell: Shell, line: str) -> None:
    """Does a linearizable read first, so that the node has applied the last change."""
    shell.quiet("get nothing")
    shell.run(line, shape=_members)


def members(shell: Shell) -> None:
    new = _newcomer(shell)
    shell.names |= {"peer": new.peer, "old": _id(shell.nodes[0]), "old_peer": shell.nodes[0].peer}
    shell.run("member list", shape=in_any_order)
    shell.run("member list -w table", shape=in_any_order)
    shell.run("member list -w json", shape=_members)
    shell.each("""
        member remove 1234
        member promote 1234
        member update 1234 --peer-urls=http://{peer}
        member promote {old}
        member add twin --peer-urls=http://{old_peer}
        member add nameless --peer-urls=nonsense
        member update {old} --peer-urls=http://{old_peer}
    """)
    _when_ready(shell, "member add node-4 --learner --peer-urls=http://{peer}")
    until("the announcement", lambda: new.peer in shell.quiet("member list"))
    _list(shell, "member list # before its start")
    new.start()
    until("the new member", lambda: new.client in shell.quiet("member list"))
    _list(shell, "member list # with a learner")
    shell.names["new"] = next(row.split(",")[0] for row in shell.quiet("member list").splitlines() if new.peer in row)
    _when_ready(shell, "member promote {new}")
    _list(shell, "member list # with four voters")
    shell.run("member remove {new}")
    _list(shell, "member list # as before")
    shell.names["unused"] = shell.cluster.reserve()
    shell.run("member add absent --learner --peer-urls=http://{unused}", shape=_settings)


def _verdict(output: str) -> str:
    """Removes the progress bar and the results that depend on the machine's speed."""
    # If the progress bar lags, the first verdict is printed on its line.
    pieces = re.split("[\r\n]|(?=PASS|FAIL)", output)
    lines = [line for line in pieces if line.strip() and not re.match(r' *\d+ / \d+|\{"level"', line)]
    kept = [line for line in lines if not re.search("Throughput|Slowest|Stddev|^PASS$|^FAIL$", line)]
    return re.sub(r"-?\d[\d.]*", "N", "\n".join(kept)) + f"\n{len(lines) - len(kept)} lines about speed\n"


def checks(shell: Shell) -> None:
    """Takes over a minute."""
    shell.note("check perf", _verdict(shell.attempt("check perf")[1]))
    shell.run("check datascale", shape=_verdict)
