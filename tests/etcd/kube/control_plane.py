"""An API server and a controller manager. Their addresses are fixed, so they need a network namespace of their own."""

import http.client
import json
import queue
import secrets
import ssl
import subprocess
import threading
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from servers import PATIENCE, Cluster, until

HOST = "10.1.0.1"
PORT = 6443


@dataclass
class Answer:
    """An HTTP response. `status` is 0 if there was no response."""

    status: int
    text: str

    def json(self) -> Any:
        return json.loads(self.text)


class ControlPlane:
    def __init__(self, programs: Path, home: Path, store: Cluster) -> None:
        self.store = store
        self._programs = programs
        self._home = home
        self._token = secrets.token_hex()
        self._idle: queue.LifoQueue[http.client.HTTPSConnection] = queue.LifoQueue()
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        certificate = f"-nodes -keyout key.pem -out cert.pem -subj /CN=test -addext subjectAltName=IP:{HOST}"
        for line in (f"ip address replace {HOST}/32 dev lo", f"openssl req -x509 -newkey rsa:2048 {certificate}"):
            subprocess.run(line.split(), cwd=home, check=True, capture_output=True)
        self._tls = ssl.create_default_context(cafile=home / "cert.pem")
        (home / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        (home / "kubeconfig").write_text(f"""
            clusters: [{{name: test, cluster: {{server: "https://{HOST}:{PORT}", certificate-authority: cert.pem}}}}]
            users: [{{name: test, user: {{token: "{self._token}"}}}}]
            contexts: [{{name: test, context: {{cluster: test, user: test}}}}]
            current-context: test""")

    def start_api_server(self) -> None:
        self._start(
            "kube-apiserver",
            f"""--etcd-servers={",".join(f"http://{address}" for address in self.store.addresses)}
            --etcd-compaction-interval=30s --event-ttl=15s --bind-address={HOST} --advertise-address={HOST}
            --tls-cert-file=cert.pem --tls-private-key-file=key.pem --token-auth-file=tokens.csv
            --service-cluster-ip-range=10.2.0.0/24 --service-account-issuer=test --service-account-key-file=key.pem
            --service-account-signing-key-file=key.pem""",
        )
        self.retry("GET", "/readyz")

    def start_controllers(self) -> None:
        self._start(
            "kube-controller-manager",
            """--kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --kube-api-qps=500
            --controllers=deployment,replicaset,serviceaccount,garbagecollector,namespace""",
        )

    def _start(self, program: str, flags: str) -> None:
        with (self._home / f"{program}.log").open("a") as log:
            command = [str(self._programs / program), *flags.split()]
            self._running[program] = subprocess.Popen(command, cwd=self._home, env={}, stdout=log, stderr=log)

    def kill(self, program: str) -> None:
        self._running[program].kill()
        self._running[program].wait()

    def close(self) -> None:
        for program in self._running:
            self.kill(program)

    def _connect(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(HOST, PORT, timeout=PATIENCE, context=self._tls)

    def _headers(self) -> dict[str, str]:
        return {"authorization": f"Bearer {self._token}", "content-type": "application/json"}

    def call(self, method: str, path: str, body: object = None) -> Answer:
        try:
            connection = self._idle.get_nowait()
        except queue.Empty:
            connection = self._connect()
        try:
            connection.request(method, path, None if body is None else json.dumps(body), self._headers())
            response = connection.getresponse()
            answer = Answer(response.status, response.read().decode())
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return Answer(0, str(error))
        self._idle.put(connection)
        return answer

    def retry(self, method: str, path: str, body: object = None) -> Answer:
        """Retries a call until it succeeds, or returns 409 because an earlier attempt did."""
        last = Answer(0, "")

        def attempt() -> bool:
            nonlocal last
            last = self.call(method, path, body)
            return last.status in (200, 201, 409)

        try:
            until(f"{method} {path}", attempt)
        except TimeoutError as timeout:
            raise TimeoutError(f"{timeout}: {last.status} {last.text[:2000]}") from None
        return last

    def create(self, path: str, name: str, **fields: object) -> Answer:
        return self.retry("POST", path, {"metadata": {"name": name}} | fields)

    def names(self, path: str) -> list[str]:
        return [item["metadata"]["name"] for item in self.retry("GET", path).json()["items"]]

    def counter(self, name: str, label: str = "") -> float:
        series = [line for line in self.retry("GET", "/metrics").text.splitlines() if line.startswith(name)]
        return sum(float(line.rpartition(" ")[2]) for line in series if label in line)

    def watch(self, path: str, options: str = "") -> list[str]:
        """Returns a list to which the name of each new object is appended. The watch is not resumed if it ends."""
        connection = self._connect()
        connection.request("GET", f"{path}?watch=true{options}", headers=self._headers())
        lines = connection.getresponse()
        added: list[str] = []

        def read() -> None:
            with suppress(OSError, http.client.HTTPException):
                for event in map(json.loads, lines):
                    if event["type"] == "ADDED":
                        added.append(event["object"]["metadata"]["name"])

        threading.Thread(target=read, daemon=True).start()
        return added
