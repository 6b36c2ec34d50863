"""A real etcd, API server and controller manager.

Needs its own namespaces for network, mounts and processes, as `check` makes them: ports are fixed, and nothing is cleaned up.
"""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[2]
MANUAL = (ROOT / "docs/guides/kubernetes.md").read_text()
# Timeout of every wait, in seconds. Only a failing test reaches it.
PATIENCE = 240
# The address of the test itself in the pods' network.
GATEWAY = "10.1.0.1"
ETCD = "http://127.0.0.1:2379"
NAMESPACE = "/api/v1/namespaces/meshstore"
PROGRAMS = Path(os.environ["KUBERNETES_DIRECTORY"])
TOKEN = secrets.token_hex()
CONTROLLERS = "statefulset,serviceaccount,disruption,endpointslice,pvc-protection"


def until(what: str, ask: Callable[[], T | None]) -> T:
    """Polls until the result is truthy, and returns it."""
    deadline = time.monotonic() + PATIENCE
    while not (answer := ask()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"gave up waiting for {what}")
        time.sleep(0.2)
    return answer


def run(line: str) -> None:
    subprocess.run(["sh", "-ec", line], check=True)


def https(address: str, method: str, path: str, body: Any = None, token: str = "") -> tuple[int, bytes]:
    """Status and body of the response; status 0 if there is none.

    Like a kubelet's probe, it does not verify the certificate.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    connection = http.client.HTTPSConnection(address, timeout=20, context=context)
    headers = {"content-type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
    if token:
        headers["authorization"] = f"Bearer {token}"
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        answer = connection.getresponse()
        return answer.status, answer.read()
    except (OSError, http.client.HTTPException):
        return 0, b""
    finally:
        connection.close()


def call(method: str, path: str, body: Any = None) -> tuple[int, bytes]:
    return https(f"{GATEWAY}:6443", method, path, body, TOKEN)


def get(path: str) -> Any:
    def ask() -> Any:
        status, body = call("GET", path)
        return status == 200 and json.loads(body)

    return until(path, ask)


def by_name(kind: str) -> dict[str, Any]:
    return {item["metadata"]["name"]: item for item in get(f"{NAMESPACE}/{kind}")["items"]}


@contextmanager
def scratch(home: Path) -> Iterator[None]:
    """Mounts in-memory file systems on `home` and /run. After a failure, prints the tails of the logs in `home`."""
    os.umask(0o022)
    run(f"mount -t tmpfs -o mode=755 test {home}; mount -t tmpfs namespaces /run")
    try:
        yield
    except Exception:
        for log in sorted(home.glob("*.log")):
            print(f"== {log.name}\n{log.read_text()[-4000 if 'meshstore' in log.name else -600 :]}")
        raise


def launch(home: Path, program: str, flags: str) -> subprocess.Popen[bytes]:
    with (home / f"{program}.log").open("w") as log:
        return subprocess.Popen([PROGRAMS / program, *flags.split()], cwd=home, env={}, stdout=log, stderr=log)


def start_etcd(home: Path) -> None:
    launch(home, "etcd", f"--data-dir=etcd --listen-client-urls={ETCD} --advertise-client-urls={ETCD}")


def start_api_server(home: Path, flags: str) -> subprocess.Popen[bytes]:
    """Writes `home/kubeconfig`, and returns when the server is ready."""
    (home / "tokens").write_text(f"{TOKEN},admin,admin,system:masters\n")
    cluster = {"server": f"https://{GATEWAY}:6443", "certificate-authority": f"{home}/certificates/apiserver.crt"}
    kubeconfig = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (home / "kubeconfig").write_text(json.dumps(kubeconfig))
    server = launch(
        home,
        "kube-apiserver",
        f"""--etcd-servers={ETCD} --bind-address={GATEWAY} --advertise-address={GATEWAY} --cert-dir=certificates
        --token-auth-file=tokens --service-cluster-ip-range=10.2.0.0/24 {flags}""",
    )
    until("the API server", lambda: call("GET", "/readyz")[0] == 200)
    return server


def start(home: Path) -> None:
    """Starts the whole control plane, in the pods' network."""
    run("ip link set lo up; ip link add pods address 02:00:00:00:00:01 type bridge")
    run(f"ip address add {GATEWAY}/24 dev pods; ip link set pods up")
    run(f"openssl ecparam -name prime256v1 -genkey -noout -out {home}/accounts.key")
    start_etcd(home)
    keys = "--service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key"
    start_api_server(home, f"--service-account-issuer=test {keys}")
    launch(
        home,
        "kube-controller-manager",
        f"--kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --controllers={CONTROLLERS}",
    )
    get("/api/v1/namespaces/default/serviceaccounts/default")
