"""Triggers each alert, and then resolves it. Run by `check`: scenarios.py BINARY EMPTY-DIRECTORY [SCENARIO...]

Each scenario has its own cluster. All run at once under one Prometheus and one job, so a rule that mixes up clusters fails.
"""

import json
import shutil
import subprocess
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import rules
from servers import Cluster, query, start_prometheus, until

TLS = '[tls]\nca = "tls/ca.crt"\ncert = "tls/node-{node}.crt"\nkey = "tls/node-{node}.key"\n'


def schedule(every_s: int, trial_every: int) -> str:
    return f'[backup]\nplace = "kept"\nevery_s = {every_s}\ntrial_every = {trial_every}\n'


def healthy(cluster: Cluster) -> None:
    cluster.configure(3, schedule(rules.BACKUP_EVERY_S, 2))
    cluster.start()
    cluster.silent(20, meanwhile=cluster.put)


def nodes_stop(cluster: Cluster) -> None:
    cluster.configure(3)
    cluster.start()
    cluster.silent()
    cluster.stop(cluster.follower())
    cluster.expect("NodeDown", "QuorumAtRisk")
    until("many entries", lambda: all(cluster.put() for _ in range(rules.KEEP_ENTRIES)))
    cluster.expect("NodeDown", "QuorumAtRisk", "MemberBehind")
    cluster.stop(*cluster.running)
    cluster.expect("NodeDown", "NodeDown", "NodeDown", "QuorumLost")
    cluster.start()
    cluster.silent()


def leader_is_left_alone(cluster: Cluster) -> None:
    cluster.configure(3)
    cluster.start()
    cluster.silent()
    cluster.stop(*set(cluster.ids) - {cluster.leader()})
    cluster.expect("NodeDown", "NodeDown", "NodeNotReady", "QuorumLost")
    cluster.start()
    cluster.silent()


def targets_vanish(cluster: Cluster) -> None:
    cluster.configure(5)
    cluster.start()
    cluster.silent()
    cluster.stop(cluster.follower())
    cluster.discover(*cluster.running)
    cluster.expect("NodeMissing")
    cluster.stop(cluster.follower())
    cluster.discover(*cluster.running)
    cluster.expect("NodeMissing", "QuorumAtRisk")
    for node in set(cluster.ids) - set(cluster.running):
        until("the removal", lambda: cluster.run("member", "remove", str(node)))  # noqa: B023
        cluster.ids.remove(node)
    cluster.silent()


def leader_stops(cluster: Cluster) -> None:
    cluster.configure(3)
    cluster.start()
    cluster.silent()
    cluster.stop(cluster.leader())
    cluster.expect("NodeDown", "QuorumAtRisk")


def leader_vanishes(cluster: Cluster) -> None:
    cluster.configure(3)
    cluster.start()
    cluster.silent()
    cluster.stop(cluster.leader())
    cluster.discover(*cluster.running)
    cluster.expect("NodeMissing", "QuorumAtRisk")
    cluster.discover()
    cluster.expect("QuorumLost")


def only_the_leader_is_not_scraped(cluster: Cluster) -> None:
    cluster.configure(3)
    cluster.start()
    cluster.silent()
    # The last target is an address where no node listens.
    cluster.expect("NodeDown", meanwhile=lambda: cluster.discover(*set(cluster.ids) - {cluster.leader()}, 99))


def disks_fill(cluster: Cluster) -> None:
    cluster.configure(3)
    disks = {node: cluster.data(node).parent for node in cluster.ids}
    for disk in disks.values():
        subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "-o", "size=256m", "disk", disk], check=True)
    cluster.start()
    cluster.silent()

    def fill(node: int) -> None:
        length = shutil.disk_usage(disks[node]).free - (1 << 20)
        subprocess.run(["fallocate", f"--length={length}", disks[node] / "ballast"], check=True)

    fill(1)
    cluster.expect("DiskShort")
    fill(2)
    cluster.expect("DiskShort", "DiskShort", "WritesRefused")
    assert not cluster.put("more", "data")
    for node in (1, 2):
        (disks[node] / "ballast").unlink()
    cluster.silent()


def disk_is_slow(cluster: Cluster) -> None:
    cluster.configure(1)
    cluster.start()
    cluster.silent()
    with cluster.syncs_delayed(1, 0.3):
        cluster.expect("DiskSlow", meanwhile=cluster.put)
    cluster.silent(meanwhile=cluster.put)


def leaders_change(cluster: Cluster) -> None:
    cluster.configure(3)
    cluster.start()
    cluster.silent()
    cluster.expect("FrequentElections", meanwhile=lambda: cluster.run("member", "transfer"))
    cluster.silent()


def replicas_differ(cluster: Cluster) -> None:
    """Gives node 1 the storage of a forked history, in which the same log entry wrote a different value."""
    cluster.configure(1)
    cluster.start()
    cluster.stop(1)
    data = cluster.data(1)
    fork = cluster.home / "fork"
    shutil.copytree(data, fork)
    cluster.start()
    until("a write", lambda: cluster.put("forked", "one"))
    until("a flush", lambda: cluster.reports(1, "unflushed_entries 0"))
    cluster.stop(1)
    (data / "storage").rename(cluster.home / "other-storage")
    shutil.rmtree(data)
    fork.rename(data)
    cluster.start()
    until("a write", lambda: cluster.put("forked", "two"))
    cluster.configure(2)
    cluster.launch(2, "--join", cluster.address(1, 7501))
    cluster.start()
    # Two voters tolerate no failure. Neither can outvote the other, so the alarm persists.
    cluster.expect("QuorumAtRisk")
    cluster.stop(1, 2)
    shutil.rmtree(data / "storage")
    (cluster.home / "other-storage").rename(data / "storage")
    cluster.start()
    cluster.expect("StateDiverged", "QuorumAtRisk", meanwhile=lambda: [cluster.put() for _ in range(4)])


def backups_fail(cluster: Cluster) -> None:
    cluster.configure(1, schedule(rules.BACKUP_EVERY_S, 0))
    (cluster.home / "kept").write_text("a file in the way of the directory")
    cluster.start()
    cluster.expect("BackupFailing", "BackupTooOld")
    (cluster.home / "kept").unlink()
    cluster.silent()


def backups_made(cluster: Cluster) -> int:
    # The command prints null until the leader has begun its first backup.
    status = json.loads(cluster.run("backup", "status", "--json") or "null")
    return int(status["made"]) if status else 0


def spoil_the_first_backup(cluster: Cluster, spoil: Callable[[Path], object], alert: str) -> None:
    # The next backup, whose test restore would resolve the alert, is not due during the test. So the first backup
    # becomes too old for the rules.
    cluster.configure(1, schedule(3600, 0))
    cluster.start()
    until("a backup in the cluster's records", lambda: backups_made(cluster))
    cluster.stop(1)
    spoil(next((cluster.home / "kept").glob("*.backup")))
    cluster.configure(1, schedule(3600, 1))
    cluster.start()
    cluster.expect(alert, "BackupTooOld")
    cluster.stop(1)
    cluster.configure(1, schedule(rules.BACKUP_EVERY_S, 1))
    cluster.start()
    cluster.silent()


def backup_is_damaged(cluster: Cluster) -> None:
    def flip(backup: Path) -> None:
        content = bytearray(backup.read_bytes())
        content[len(content) // 2] ^= 4
        backup.write_bytes(content)

    spoil_the_first_backup(cluster, flip, "BackupDamaged")


def backup_is_out_of_reach(cluster: Cluster) -> None:
    spoil_the_first_backup(cluster, lambda backup: backup.parent.rename(cluster.home / "away"), "BackupNotTried")


def key_is_lost(cluster: Cluster) -> None:
    cluster.configure(1, '[encryption]\nkey_file = "keys"\n')
    assert cluster.run("encryption", "new-key", "keys")
    cluster.start()
    cluster.silent()
    (cluster.home / "keys").unlink()
    cluster.expect("KeyMissing")
    assert cluster.run("encryption", "new-key", "keys") and cluster.run("encryption", "rotate")
    cluster.silent()


def erasure_is_stuck(cluster: Cluster) -> None:
    cluster.configure(1)
    cluster.start()
    set_aside = cluster.data(1) / "set-aside-1"
    set_aside.mkdir()
    assert cluster.run("erase", "--confirm", "--keep=audit", "--no-wait")
    cluster.expect("ErasureStuck")
    set_aside.rmdir()
    cluster.silent()


def certificate_expires(cluster: Cluster) -> None:
    cluster.configure(1)
    assert cluster.run("security", "init", "tls", "--days=13")
    cluster.configure(1, TLS)
    cluster.start()
    cluster.expect("CertificateExpiring")
    assert cluster.run("security", "cert", "tls", f"--node=1=127.0.{cluster.number}.1", "--days=15", "--replace")
    cluster.silent()


def issuer_is_unreachable(cluster: Cluster) -> None:
    keys = cluster.home / "keys.json"
    key_set = json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "A" * 43}]})
    issuer = '[[auth.jwt]]\nissuer = "test"\naudience = "test"\njwks_file = "keys.json"\n'
    cluster.configure(1)
    assert cluster.run("security", "init", "tls")
    keys.write_text(key_set)
    cluster.configure(1, TLS + issuer + 'rules = [{ value = "{name}", principal = "service/{name}" }]\n')
    cluster.start()
    keys.unlink()
    cluster.expect("IssuerUnreachable")
    keys.write_text(key_set)
    cluster.silent()


def clock_is_wrong(cluster: Cluster) -> None:
    cluster.configure(3)
    cluster.launch(1)
    cluster.launch(2)
    library = next(Path("/usr/lib").glob("**/faketime/libfaketimeMT.so.1"))
    cluster.environment = {"LD_PRELOAD": str(library), "FAKETIME": "+1d", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    cluster.start()
    cluster.expect("ClockWrong")
    cluster.stop(3)
    cluster.environment = {}
    cluster.start()
    cluster.silent()


def start_with_mesh(cluster: Cluster, size: int) -> None:
    """The mesh is the chain a, b, c, and has no engines yet."""
    nodes = [{"name": name, "ip_address": "192.0.2.1"} for name in "abc"]
    routes = [{"source": "b", "target": end, "bidirectional": True} for end in "ac"]
    mesh = {"mesh": {"name": "chain", "allow_join": "OPEN"}, "nodes": nodes, "routes": routes}
    (cluster.home / "mesh.yaml").write_text(json.dumps(mesh))
    cluster.configure(size)
    cluster.start()
    until("the mesh", lambda: cluster.run("mesh", "apply", "mesh.yaml"))


def join(cluster: Cluster, node: str, ttl_s: int = 3600) -> str:
    """Makes a node present with its links up, and returns the lease, which is not renewed."""
    request = {"mesh": "chain", "node": node, "ttlMs": ttl_s * 1000}
    lease = until("the join", lambda: cluster.call("Presence/Join", request))["lease"]
    links = [{"peer": peer, "up": True} for peer in ("ac" if node == "b" else "b")]
    # This fails if a short-lived presence has already expired.
    cluster.call("Presence/ReportLinks", {"node": node, "links": links})
    return str(lease)


def engines_stop(cluster: Cluster) -> None:
    start_with_mesh(cluster, 3)
    cluster.silent()
    leases = [join(cluster, node) for node in "ab"]
    cluster.silent()
    join(cluster, "c", ttl_s=1)
    cluster.expect("EnginesAbsent")
    until("the drain", lambda: cluster.run("mesh", "drain", "c"))
    cluster.silent()
    for lease in leases:
        until("the revocation", partial(cluster.run, "lease", "revoke", lease))
    cluster.expect("EnginesAbsent", "MeshDown")
    for node in "ab":
        join(cluster, node)
    cluster.silent()


def mesh_splits(cluster: Cluster) -> None:
    start_with_mesh(cluster, 1)
    for node in "abc":
        join(cluster, node)
    cluster.silent()
    assert cluster.run("mesh", "link", "b", "c", "down")
    cluster.expect("MeshSplit")
    mail = {"message": {"from": "a", "to": "a"}, "envelope": {"destination": "c"}}
    assert cluster.call("Mailbox/Commit", {"mail": [mail]})
    assert cluster.call("Mailbox/Route", {"mailbox": "a", "includeReady": True})
    cluster.expect("MeshSplit", "MailParked")
    assert cluster.run("mesh", "link", "b", "c", "up")
    # The message is ready again, but no engine forwards it.
    cluster.expect("MailOld")
    assert cluster.run("mailbox", "purge", "a")
    cluster.silent()


def mail_is_not_handled(cluster: Cluster) -> None:
    cluster.configure(1)
    cluster.start()
    assert cluster.run("mailbox", "send", "--from=shop", "--to=billing", "order")
    cluster.expect("MailOld")
    [delivery] = cluster.call("Mailbox/Receive", {"mailbox": "billing"})["deliveries"]
    claim = f"{delivery['message']['id']}:{delivery['token']}"
    assert cluster.run("mailbox", "nack", "billing", claim, "--dead-letter")
    cluster.expect("DeadLetters")
    assert cluster.run("mailbox", "purge", "billing")
    cluster.silent()


def overflow(cluster: Cluster, counter: str, *send: str) -> None:
    """Sends two messages to the mailbox billing, whose capacity is one."""
    cluster.silent()
    for _ in range(2):
        assert cluster.run("mailbox", *send, "--from=shop", "order")
    until("the loss", lambda: cluster.reports(1, f"mailbox_{counter}_total 1"))
    # Otherwise the remaining message would trigger the alert for old mail.
    assert cluster.run("mailbox", "purge", "billing")
    cluster.expect("MailDropped")
    cluster.silent()


def mailbox_drops_a_message(cluster: Cluster) -> None:
    cluster.configure(1)
    cluster.start()
    assert cluster.run("mailbox", "configure", "billing", "--max-messages=1", "--when-full=drop-oldest")
    overflow(cluster, "dropped", "send", "--to=billing")


def subscriber_misses_a_publication(cluster: Cluster) -> None:
    cluster.configure(1)
    cluster.start()
    assert cluster.run("mailbox", "subscribe", "billing", "orders", "--max-pending=1")
    overflow(cluster, "missed", "publish", "--subject=orders")


SCENARIOS = [
    healthy,
    nodes_stop,
    leader_is_left_alone,
    targets_vanish,
    leader_stops,
    leader_vanishes,
    only_the_leader_is_not_scraped,
    disks_fill,
    disk_is_slow,
    leaders_change,
    replicas_differ,
    backups_fail,
    backup_is_damaged,
    backup_is_out_of_reach,
    key_is_lost,
    erasure_is_stuck,
    certificate_expires,
    issuer_is_unreachable,
    clock_is_wrong,
    engines_stop,
    mesh_splits,
    mail_is_not_handled,
    mailbox_drops_a_message,
    subscriber_misses_a_publication,
]


def play(scenario: Callable[[Cluster], None], cluster: Cluster) -> bool:
    try:
        scenario(cluster)
    except Exception:
        logs = [f"{log.name}:\n{log.read_text()[-2500:]}" for log in sorted(cluster.home.glob("*.log"))]
        print(f"FAILED {scenario.__name__}", traceback.format_exc(), f"alerts: {cluster.alerts()}", *logs, sep="\n")
        return False
    finally:
        for process in cluster.running.values():
            process.kill()
    print(f"ok {scenario.__name__}: {', '.join(sorted(cluster.caused)) or 'silent'}", flush=True)
    return True


def main(binary: Path, home: Path, names: list[str]) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # Uses tmpfs, since a busy disk would be reported as slow.
    subprocess.run(["mount", "-t", "tmpfs", "alerts", home], check=True)
    start_prometheus(home)
    # So far the only target belongs to another job. It is down, which must not affect these rules.
    not_scraped = 'ALERTS{alertname="MeshstoreNotScraped", alertstate="firing"}'
    until("the alert that nothing is scraped", lambda: query(f'{not_scraped} and on () up{{job="other"}} == 0'))

    scenarios = [{scenario.__name__: scenario for scenario in SCENARIOS}[name] for name in names] or SCENARIOS
    clusters = [Cluster(binary, home / scenario.__name__, number) for number, scenario in enumerate(scenarios, 1)]
    with ThreadPoolExecutor(len(scenarios)) as threads:
        if not all(list(threads.map(play, scenarios, clusters))):
            sys.exit(1)
    assert not query(not_scraped)
    assert not query('count_over_time(ALERTS{job="other"}[1h])')
    caused = {"NotScraped"}.union(*(cluster.caused for cluster in clusters))
    assert names or caused == set(rules.ALERTS), f"no scenario causes {set(rules.ALERTS) - caused}"


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:])
