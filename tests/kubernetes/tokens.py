"""Service-account tokens of a real API server at real nodes. Run by `check`: tokens.py BINARY EMPTY-DIRECTORY

The nodes' configuration and the client's pod are those of docs/guides/kubernetes.md.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import control_plane
from control_plane import GATEWAY, MANUAL, PATIENCE, PROGRAMS, https, run, until

ISSUER = f"https://{GATEWAY}:6443"
# Where Kubernetes mounts the credentials of a pod.
MOUNTED = Path("/var/run/secrets/kubernetes.io/serviceaccount")


def example(language: str, words: str) -> str:
    """The manual's code block that contains these words."""
    [block] = [block for block in re.findall(rf"```{language}\n(.*?)```", MANUAL, re.DOTALL) if words in block]
    return str(block)


def attempt(*command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
    environment = {"HOME": str(Path.cwd()), "KUBECONFIG": "kubeconfig"}
    return subprocess.run(
        command, input=stdin, env=environment, capture_output=True, text=True, timeout=PATIENCE, check=False
    )


def output(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def kubectl(line: str, stdin: str = "") -> str:
    return output(attempt(PROGRAMS / "kubectl", *line.split(), stdin=stdin))


def pod_token() -> str:
    """What the kubelet requests for the projected volume of the manual's pod."""
    volumes = json.loads(kubectl("-n shop get pod cart -o json"))["spec"]["volumes"]
    wanted = volumes[0]["projected"]["sources"][0]["serviceAccountToken"]
    options = "--audience={audience} --duration={expirationSeconds}s".format_map(wanted)
    return kubectl(f"-n shop create token cart {options} --bound-object-kind=Pod --bound-object-name=cart")


def encode(part: bytes) -> str:
    return base64.urlsafe_b64encode(part).decode().rstrip("=")


def signed_again(token: str, key: str = "first.key", **changes: Any) -> str:
    """Re-signs the token with changed claims.

    The API server itself issues no token that lasts less than ten minutes.
    """
    header, payload, _ = token.split(".")
    claims = json.loads(base64.urlsafe_b64decode(payload + "==")) | changes
    text = f"{header}.{encode(json.dumps(claims).encode())}"
    signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", key], input=text.encode())
    return f"{text}.{encode(signature)}"


class Node:
    """A cluster of one node, which accepts the tokens of the API server."""

    def __init__(self, name: str, port: int, jwt_table: str) -> None:
        self.name = name
        self.address = f"127.0.0.1:{port}"
        self.command = ["./meshstore", f"--endpoints={self.address}", "--ca=tls/ca.crt", "--timeout=2m"]
        Path(f"{name}.toml").write_text(f"""
            cluster = {{ name = "test" }}
            storage = {{ reserve_mib = 16 }}
            tls = {{ ca = "tls/ca.crt", cert = "tls/node-1.crt", key = "tls/node-1.key" }}
            node = [{{ id = 1, client = "{self.address}", peer = "127.0.0.1:{port + 100}", http = "127.0.0.1:{port + 200}" }}]
            [etcd]
            [auth]
            tokens = "tls/tokens.toml"
            {jwt_table}""")
        with Path(f"meshstore-{name}.log").open("w") as log:
            subprocess.Popen(
                ["./meshstore", "serve", f"--config={name}.toml", "--node=1", f"--data={name}"],
                env={},
                stdout=log,
                stderr=log,
            )
        for resource in ("state", "namespace:etcd"):
            output(self.grpc(Path("tls/admin.token").read_text(), f"policy grant service/cart write {resource}"))

    def grpc(self, token: str, line: str) -> subprocess.CompletedProcess[str]:
        return attempt(*self.command, "--token-file=-", *line.split(), stdin=token)

    def http(self, token: str) -> tuple[int, bytes]:
        return https(self.address, "POST", "/meshstore.v1.Mesh/PutState", {"key": "key"}, token)

    def etcdctl(self, credentials: str) -> subprocess.CompletedProcess[str]:
        options = f"--endpoints=https://{self.address} --cacert=tls/ca.crt --dial-timeout=2m --command-timeout=2m"
        return attempt(PROGRAMS / "etcdctl", *options.split(), credentials, "put", "key", "value")

    def accepts(self, token: str) -> None:
        identity = json.loads(output(self.grpc(token, "whoami --json")))
        assert identity["principal"] == "service/cart", identity
        assert identity["subject"] == "system:serviceaccount:shop:cart", identity
        output(self.grpc(token, "state put key value"))
        assert "service/cart" in self.grpc(token, "kv set key 1").stderr
        status, body = self.http(token)
        assert status == 200, body
        assert output(self.etcdctl(f"--user=cart:{token}")) == "OK"

    def refuses(self, token: str, reason: str) -> None:
        done = self.grpc(token, "state put key value")
        assert done.returncode == 5 and reason in done.stderr, (reason, done.stderr)
        status, body = self.http(token)
        assert status == 401 and reason in json.loads(body)["message"], (reason, body)
        done = self.etcdctl(f"--user=cart:{token}")
        assert done.returncode and reason in done.stderr, (reason, done.stderr)


def start_api_server(*keys: str) -> subprocess.Popen[bytes]:
    """Starts an API server that signs with the first key, and publishes all keys."""
    published = " ".join(f"--service-account-key-file={key}" for key in keys)
    signing = f"--service-account-issuer={ISSUER} --service-account-signing-key-file={keys[0]}"
    return control_plane.start_api_server(Path.cwd(), f"--authorization-mode=RBAC {signing} {published}")


def export_keys() -> None:
    Path("jwks.json").write_text(kubectl("get --raw /openid/v1/jwks"))


def start_nodes() -> list[Node]:
    """Starts one node for each way of obtaining the keys. The last reads them from a file."""
    for namespace, account in (("meshstore", "default"), ("shop", "cart"), ("other", "cart")):
        kubectl(f"create namespace {namespace}")
        kubectl(f"-n {namespace} create serviceaccount {account}")
    MOUNTED.mkdir(parents=True)
    shutil.copy("certificates/apiserver.crt", MOUNTED / "ca.crt")
    (MOUNTED / "token").write_text(kubectl("-n meshstore create token default"))
    export_keys()
    output(attempt("./meshstore", "security", "init", "tls", "--node=1=127.0.0.1"))
    table = example("toml", "auth.jwt").replace("https://kubernetes.default.svc.cluster.local", ISSUER)
    return [
        Node("discovery", 7401, table),
        Node("url", 7402, f'{table}jwks_url = "{ISSUER}/openid/v1/jwks"'),
        Node("file", 7403, re.sub(r"(?m)^(ca|token_file) .*", "", table) + 'jwks_file = "jwks.json"'),
    ]


def bad_tokens(good: str) -> dict[str, str]:
    """Invalid tokens, keyed by the reason for which each must be refused."""
    unsigned_header = encode(b'{"alg":"none"}')
    return {
        "has expired": signed_again(good, exp=int(time.time()) - 1),
        "is not signed": f"{unsigned_header}.{good.split('.')[1]}.",
        "signature is wrong": signed_again(good, key="foreign.key"),
        "is not configured": signed_again(good, key="foreign.key", iss="https://other.invalid"),
        "is not for the audience": kubectl("-n shop create token cart"),
        "no rule": kubectl("-n other create token cart --audience=meshstore"),
    }


def a_watch_outlives_its_token(node: Node, token: str) -> None:
    """Of two watches with the same token, the one whose file is not replaced shows when the token has expired."""

    def watch(token_file: str, first_token: str) -> subprocess.Popen[str]:
        Path(token_file).write_text(first_token)
        command = [*node.command, f"--token-file={token_file}", "watch", "state", "key", "--current", "--count=2"]
        return subprocess.Popen(command, env={}, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    # On a loaded machine a token may expire before it is replaced.
    for seconds in (4, 20, 100):
        expiry = int(time.time()) + seconds
        short_lived = signed_again(token, exp=expiry)
        renewed = watch("renewed.token", short_lived)
        assert renewed.stdout
        has_begun = renewed.stdout.readline()
        Path("renewed.token").write_text(token)
        if has_begun and time.time() < expiry:
            break
    assert "has expired" in watch("kept.token", short_lived).communicate(timeout=PATIENCE)[1]
    output(node.grpc(token, "state put key later"))
    changes, errors = renewed.communicate(timeout=PATIENCE)
    assert renewed.returncode == 0 and "later" in changes, errors


def main() -> None:
    run(f"""ip link set lo up; ip address add {GATEWAY}/32 dev lo
        openssl genrsa -out first.key 2048; openssl genrsa -out foreign.key 2048
        openssl ecparam -name prime256v1 -genkey -noout -out second.key""")
    control_plane.start_etcd(Path.cwd())
    api_server = start_api_server("first.key")
    nodes = start_nodes()
    kubectl("apply --validate=strict -f -", stdin=example("yaml", "serviceAccountToken"))
    token = pod_token()
    refused = bad_tokens(token)
    for node in nodes:
        node.accepts(token)
        for reason, bad in refused.items():
            node.refuses(bad, reason)
        print(f"ok keys by {node.name}: gRPC, HTTP and etcd's API", flush=True)

    api_server.kill()
    api_server.wait()
    for node in nodes:
        node.accepts(token)
    print("ok while the API server is down", flush=True)
    a_watch_outlives_its_token(nodes[0], token)
    print("ok a watch outlives its token", flush=True)

    start_api_server("second.key", "first.key")
    newer = pod_token()
    assert nodes[-1].http(newer)[0] == 401
    export_keys()
    until("the new key", lambda: all(node.http(newer)[0] == 200 for node in nodes))
    for node in nodes:
        node.accepts(newer)
        node.accepts(token)
    print("ok a new signing key", flush=True)


if __name__ == "__main__":
    with control_plane.scratch(Path(sys.argv[2])):
        os.chdir(sys.argv[2])
        Path("meshstore").symlink_to(sys.argv[1])
        main()
