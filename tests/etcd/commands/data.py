"""The commands for keys, transactions, leases, watches, locks and elections. Each function runs once on each side."""

import re
from collections.abc import Sequence

import servers
from commands.shell import Shell
from servers import until


def keys(shell: Shell) -> None:
    shell.each("""
        version
        help put
        get k/a -w json
        put k/b 3
        put k/a 2
        put k/c 1 -w json
        put k/a 4 --prev-kv
        put k/a --ignore-value --prev-kv -w fields
        put k/none --ignore-value
        put '' 1
        put 'k/é ✓' ''
        get k/a
        get k/a k/c -w json
        get k/a --hex --consistency=s
        get k/ --prefix --limit=2 -w fields
        get k/ --prefix --keys-only --order=DESCEND
        get k/ --prefix --sort-by=VALUE --print-value-only
        get k/ --prefix --sort-by=CREATE
        get k/ --prefix --sort-by=MODIFY --order=DESCEND
        get k/ --prefix --sort-by=VERSION --order=DESCEND --limit=1
        get k/ --prefix --count-only -w fields
        get k/b --from-key --limit=2
        del k/none
        del k/b --prev-kv
        del k/a k/c -w json
    """)
    shell.run("put k/input", "two\nlines\0")
    shell.run("put k/huge", "x" * (1_600 << 10))
    shell.run("del k/ --prefix --prev-kv")
    shell.run("put k/large # 1.2 MiB", "x" * (1_200 << 10))
    shell.names["long"] = "k/" + "x" * 1_100
    shell.run("put {long} 1")
    shell.quiet("del k/ --prefix")


def past(shell: Shell) -> None:
    for name in ("first", "second", "third"):
        shell.names[name] = shell.ask(f"put p {name}")["header"]["revision"]
    shell.each("""
        get p --rev={first}
        get p --rev=99999999
        compaction {second}
        compaction {second}
        compaction 99999999
        get p --rev={first}
        get p --rev={second}
        watch p --rev={first}
        compaction {third} --physical
    """)


def transactions(shell: Shell) -> None:
    shell.names["written"] = written = shell.ask("put t/a 1")["header"]["revision"]
    for line, compares, success in [
        ("txn # holds", f'value("t/a") = "1"\nmod("t/a") = "{written}"', "put t/b 2\nget t/ --prefix\ndel t/a"),
        ("txn # fails", 'version("t/b") > "1"', "put t/b 3"),
        ("txn -w json", 'create("t/c") = "0"\nvalue("t/b") != "7"', "put t/c 1\nget t/c"),
        ("txn -w fields", 'version("t/c") < "2"', "del t/c --prev-kv"),
        ("txn --interactive", 'value("t/none") = ""', "put t/b 4"),
        ("txn # duplicate", 'version("t/b") > "0"', "put t/b 5\nput t/b 6"),
        ("txn # too long", 'version("t/b") > "0"', "\n".join(["get t/b"] * 129)),
    ]:
        shell.run(line, f"{compares}\n\n{success}\n\nget t/b\n\n")


def leases(shell: Shell) -> None:
    shell.names["lease"] = shell.run("lease grant 3600").split()[1]
    shell.each("""
        put l/a 1 --lease={lease}
        put l/a 2 --ignore-lease
        put l/b 1 --lease=1234
        get l/a -w json
        lease list
        lease list -w json
        lease timetolive {lease} --keys
        lease timetolive {lease} -w json
        lease keep-alive {lease} --once
    """)
    with shell.background("lease keep-alive {lease}") as keeping:
        keeping.wait_for("\n")
    shell.each("""
        lease revoke {lease}
        lease revoke {lease}
        lease timetolive {lease}
        lease keep-alive {lease} --once
        lease keep-alive {lease}
        get l/a
        lease grant 9000000001
    """)
    shell.run("lease grant 31536000 # a year")
    shell.run(
        "lease grant 1", shape=lambda output: re.sub(r"\([23]s\)", "(the least, by the election timeout)", output)
    )


def expiry(shell: Shell) -> None:
    def is_attached() -> bool:
        """Tries to attach a key to a new lease. On a loaded machine, the lease may expire before it is used."""
        shell.names["start"] = shell.revision() + 1
        return shell.attempt(f"put e 1 --lease={shell.quiet('lease grant 2').split()[1]}")[0] == 0

    until("a key with a lease", is_attached)
    with shell.background("watch e --rev={start} --prev-kv") as watch:
        watch.wait_for("DELETE\ne\n1\ne\n\n")


def watches(shell: Shell) -> None:
    shell.names["start"] = shell.revision() + 1
    shell.names["later"] = shell.ask("put w/a 1")["header"]["revision"] + 1
    with shell.background("watch w/ --prefix --rev={later} # a put, then a deletion") as watch:
        shell.quiet("txn", "\nput w/b 2\ndel w/a\n\n\n")
        shell.quiet("put w/z end")
        watch.wait_for("end\n")
    for line, end in [
        ("watch w/a --prev-kv --rev={start}", "w/a\n\n"),
        ("watch w/b w/zz --rev={start} --hex", r"\x65\x6e\x64" + "\n"),
        ("watch w/z --rev={start} -- sh -c 'env | grep ^ETCD_WATCH | sort; echo over'", "over\n"),
    ]:
        with shell.background(line) as watch:
            watch.wait_for(end)
    with shell.background("watch --interactive") as watch:
        watch.type("watch w/z")
        watch.type("progress")
        watch.wait_for("progress notify")
        shell.quiet("put w/z again")
        watch.wait_for("again\n")
    with shell.background("watch w/z --rev={start} -w json", lambda output: output[output.rfind('{"kv"') :]) as watch:
        watch.wait_for("YWdhaW4=")


def _wait_for_candidates(shell: Shell, name: str, count: int) -> None:
    until("the candidates", lambda: shell.ask(f"get {name}/ --prefix").get("count", 0) == count)


def locks(shell: Shell) -> None:
    shell.run("lock mutex --ttl=600 -- sh -c 'echo $ETCD_LOCK_KEY; echo REV=$ETCD_LOCK_REV'")
    shell.run("lock mutex --ttl=600 false")
    shell.quiet("del mutex/ --prefix")
    with shell.background("lock mutex --ttl=600") as holder:
        holder.wait_for("mutex/")
        with shell.at(shell.cluster.nodes[0]).background("lock mutex --ttl=600 echo next") as waiter:
            _wait_for_candidates(shell, "mutex", 2)
            shell.note("lock # while another holds it", waiter.output())
            holder.interrupt()
            waiter.process.wait(servers.PATIENCE)
    shell.run("get mutex/ --prefix")


def elections(shell: Shell) -> None:
    with shell.background("elect office first") as first:
        first.wait_for("first\n")
        with shell.background("elect office --listen") as listener, shell.background("elect office second") as second:
            listener.wait_for("first\n")
            _wait_for_candidates(shell, "office", 2)
            shell.note("elect # while another leads", second.output())
            first.interrupt()
            second.wait_for("second\n")
            listener.wait_for("second\n")


def mirror(shell: Shell) -> None:
    """Mirrors from the cluster to a real etcd, and back."""
    with servers.etcd(shell.tools) as other:
        far = Shell(shell.tools, other, False, other.nodes, names=shell.names, transcript=shell.transcript)
        _mirror(shell, far, "out")
        _mirror(far, shell, "in")


def restarts(shell: Shell) -> None:
    """A lock and a mirror outlast a rolling restart."""
    shell = shell.at(*shell.cluster.nodes)
    with servers.etcd(shell.tools) as other, shell.background("lock lasting --ttl=30") as holder:
        holder.wait_for("lasting/")
        far = Shell(shell.tools, other, False, other.nodes, names=shell.names, transcript=shell.transcript)
        _mirror(shell, far, "restarts", restarted=shell.nodes)
        shell.note("lock # has it ended?", str(holder.process.poll()))
        shell.run("get lasting/ --prefix")
        holder.interrupt()


def _mirror(source: Shell, target: Shell, name: str, restarted: Sequence[servers.Node] = ()) -> None:
    source.names["target"] = target.nodes[0].client
    source.quiet("txn", f"\nput {name}/a 1\nput {name}/b 2\n\n\n")
    line = f"make-mirror --prefix={name}/ --dest-prefix=copy-{name}/ {{target}}"
    # `make-mirror` prints a count twice a minute.
    with source.background(line, lambda output: re.sub(r"(?m)^\d+\n", "", output)):
        until("the first copy", lambda: target.quiet(f"get copy-{name}/b"))
        source.quiet(f"del {name}/a")
        for node in restarted:
            servers.restart(node)
        source.quiet(f"put {name}/c 3")
        until("the changes", lambda: target.quiet(f"get copy-{name}/c"))
    target.run(f"get copy-{name}/ --prefix")
