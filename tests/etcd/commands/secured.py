"""etcdctl with TLS. Both sides get the same certificates and users: `alice` may write, `bob` may read, and `eve` nothing."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import servers
from commands.shell import Shell
from servers import Cluster, until

GRANTS = {"alice": "write", "bob": "read", "eve": None}


def _enter_at_ours(cluster: Cluster) -> dict[str, str]:
    """Creates the users in meshstore, and returns the token of each."""
    admin = ["--ca=tls/ca.crt", "--token-file=tls/admin.token"]
    tokens = {}
    for name, permission in GRANTS.items():
        cluster.run("security", "cert", "tls", f"--service={name}")
        tokens[name] = cluster.run("security", "token", "add", "tls", f"--service={name}").strip()
        if permission:
            cluster.run(*admin, "policy", "grant", f"service/{name}", permission, "namespace:etcd")
    cluster.run(*admin, "policy", "grant", "service/alice", "write", "lease")
    return tokens


def _enter_at_etcd(shell: Shell, tokens: dict[str, str]) -> None:
    """Creates the users in etcd, each also as `service/NAME`, which is how a certificate names its user."""
    for name, permission in GRANTS.items():
        shell.quiet(f"role add {name}")
        for user in (name, f"service/{name}"):
            shell.quiet(f"user add {user}:{tokens[name]}")
            shell.quiet(f"user grant-role {user} {name}")
        if permission:
            shell.quiet(f"role grant-permission {name} {permission.replace('write', 'readwrite')} '' --prefix")
    shell.quiet(f"user add root:{shell.names['admin']}")
    shell.quiet("auth enable")


def _certificate(tls: Path, name: str) -> list[str]:
    (certificate,) = tls.glob(f"*{name}.crt")
    return [f"--cert={certificate}", f"--key={certificate.with_suffix('.key')}"]


@contextmanager
def sides(tools: Path, binary: Path) -> Iterator[tuple[Shell, Shell]]:
    """Starts etcd and meshstore.

    Since etcd either requires client certificates or ignores them, a second etcd requires them.
    """
    # etcdctl 3.5.1 does not speak TLS 1.3.
    with servers.meshstore(binary, tls=True, settings=["tls.allow_1_2=true"]) as ours:
        tls = ours.directory / "tls"
        tokens = _enter_at_ours(ours)
        names: dict[str, object] = {"tls": tls, "admin": (tls / "admin.token").read_text().strip(), **tokens}
        flags = [f"--cacert={tls}/ca.crt"]
        cheap = ["--bcrypt-cost=4"]
        demanding = [*cheap, "--client-cert-auth", f"--trusted-ca-file={tls}/ca.crt"]
        with servers.etcd(tools, 1, cheap, tls) as theirs, servers.etcd(tools, 1, demanding, tls) as other:
            theirs.nodes += other.nodes
            first = Shell(tools, theirs, False, theirs.nodes[:1], flags, names | {"root": "root"})
            second = Shell(tools, ours, True, ours.nodes, flags, names | {"root": "admin"})
            _enter_at_etcd(first, tokens)
            _enter_at_etcd(first.at(*other.nodes).using(*_certificate(tls, "admin")), tokens)
            until("the tokens", lambda: second.attempt("auth status --user=eve:{eve}")[0] == 0)
            yield first, second


def passwords(shell: Shell) -> None:
    shell.each("""
        put a 1 --user=alice:{alice}
        get a --user=service/alice --password={alice}
        get a --user=bob:{bob}
        put a 2 --user=bob:{bob}
        del a --user=bob:{bob}
        get a --user=eve:{eve}
        put a 2 --user=eve:{eve}
        watch a --user=eve:{eve}
        get a --user=alice:wrong
        get a --user=alice:{bob}
        get a --user=nobody:{alice}
        get a # without a user
        lock mutex --ttl=600 --user=alice:{alice} echo held
        lease grant 600 --user=bob:{bob}
        endpoint health --user=alice:{alice}
        endpoint health --user=eve:{eve}
        member remove 1234 --user=alice:{alice}
        auth status --user={root}:{admin}
        user add dora:secret --user=alice:{alice}
        user add dora:secret --user={root}:{admin}
        get a --user=dora:secret # without a role
        user grant-role dora root --user={root}:{admin}
        get a --user=dora:secret
    """)
    # The etcd under test has no TLS between its members.
    shell.run("member list --user=eve:{eve}", shape=lambda output: output.replace("node-1, http:", "node-1, https:"))
    shell.run("txn --user=bob:{bob} # reads", 'value("a") = "1"\n\nget a\n\n\n')
    shell.run("txn --user=bob:{bob} # could write", 'value("a") = "1"\n\nget a\n\nput a 3\n\n')
    shell.names["start"] = shell.ask("put w seen --user=alice:{alice}")["header"]["revision"]
    with shell.background("watch w --rev={start} --user=bob:{bob}") as watch:
        watch.wait_for("seen\n")
    shell.run("auth disable --user={root}:{admin} # with TLS")


def _common_name_certificate(tls: Path, directory: Path, name: str) -> list[str]:
    """Creates a certificate with only a common name, as kubeadm does."""
    file = directory / name
    command = ["openssl", "req", "-x509", "-nodes", "-newkey=ec", "-pkeyopt=ec_paramgen_curve:prime256v1"]
    command += [f"-CA={tls}/ca.crt", f"-CAkey={tls}/ca.key", f"-out={file}.crt", f"-keyout={file}.key"]
    command += [f"-subj=/CN={name}", "-addext=basicConstraints=CA:FALSE", "-addext=extendedKeyUsage=clientAuth"]
    subprocess.run(command, check=True, capture_output=True)
    return _certificate(directory, name)


def certificates(shell: Shell) -> None:
    tls = Path(str(shell.names["tls"]))
    shell = shell.at(shell.cluster.nodes[-1])
    for name in GRANTS:
        holder = shell.using(*_certificate(tls, name))
        holder.run(f"put c {name} # with the certificate of {name}")
        holder.run(f"get c # with the certificate of {name}")
        holder = shell.using(*_common_name_certificate(tls, shell.cluster.directory, name))
        holder.run(f"put c {name} # with the common name {name}")
