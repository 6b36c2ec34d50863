"""The life of one cluster, by the commands of docs/guides/kubernetes.md. Run by `check`: story.py BINARY EMPTY-DIRECTORY"""

import base64
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import control_plane
from control_plane import MANUAL, NAMESPACE, PATIENCE, PROGRAMS, ROOT, by_name, call, get, until
from kubelet import Kubelet, lasting

FUNCTIONS = "".join(re.findall(r"^\w+\(\) \{(?: [^\n]*\}|\n.*?\n\})\n", MANUAL, re.MULTILINE | re.DOTALL))
# `kubectl exec` needs a real kubelet. As with a container runtime, standard input is a pipe that belongs to the pod's user.
KUBECTL = """#!/bin/bash
[ "${{*:1:4}}" = "-n meshstore exec -i" ] || exec {programs}/kubectl "$@"
# The kubelet writes this file just after it has reported the pod as ready.
enter={home}/exec-${{5#service/}}
until [ -e "$enter" ]; do sleep 0.05; done
cat | {{ chown 65532 /dev/stdin; sh "$enter" "${{@:7}}"; }}
"""


class Story:
    def __init__(self, binary: Path, home: Path) -> None:
        self.home = home
        self.copy = home / "copy"
        self.unused = re.findall(r"```sh\n(.*?)```", MANUAL, re.DOTALL)
        self.keys: list[str] = []
        shutil.copytree(ROOT / "packaging/kubernetes", self.copy)
        (home / "bin").mkdir()
        (home / "bin/meshstore").symlink_to(binary)
        (home / "bin/kubectl").write_text(KUBECTL.format(programs=PROGRAMS, home=home))
        (home / "bin/kubectl").chmod(0o755)
        control_plane.start(home)
        self.kubelet = Kubelet(binary, home)

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        environment = {"PATH": f"{self.home}/bin:/usr/bin:/bin", "HOME": str(self.home), "KUBECONFIG": "../kubeconfig"}
        command = ["bash", "-eo", "pipefail", "-c", FUNCTIONS + script]
        return subprocess.run(
            command, cwd=self.copy, env=environment, capture_output=True, text=True, timeout=2 * PATIENCE, check=False
        )

    def shell(self, script: str) -> str:
        done = self.attempt(script)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def insist(self, script: str) -> str:
        """Retries commands until they succeed, since a loaded machine may cause an election at any time."""
        return until(script, lambda: None if (done := self.attempt(script)).returncode else done.stdout or "done")

    def follow(self, words: str) -> str:
        """Runs the manual's next block of commands, which must contain these words."""
        block = self.unused.pop(0)
        assert words in block, block
        # The calls may take longer than usual on a loaded machine.
        return self.shell(re.sub(r"^(POD=\S+ )?mesh ", r"\g<0>--timeout 2m ", block, flags=re.MULTILINE))

    def voters(self, *nodes: int) -> None:
        def are() -> bool:
            done = self.attempt("mesh member list --json")
            members = json.loads(done.stdout)["members"] if done.returncode == 0 else []
            return [(member["node_id"], member["voter"]) for member in members] == [(node, True) for node in nodes]

        until(f"the voters {nodes}", are)

    def ready(self, *nodes: int) -> None:
        """Waits until exactly these pods exist, in their latest incarnation, and are ready."""

        def are() -> bool:
            wanted = {name: lasting(pod) for name, pod in by_name("pods").items()}
            ready = {name: pod.uid for name, pod in self.kubelet.pods.items() if pod.ready}
            return wanted == ready and set(ready) == {f"meshstore-{node}" for node in nodes}

        until(f"the pods {nodes}", are)

    def intact(self, after: str, *nodes: int) -> None:
        """Checks that a write succeeds, every pod serves all earlier writes, and none has failed or counts as moved."""
        self.ready(*nodes)
        self.voters(*nodes)
        self.keys.append(f"key-{len(self.keys)}")
        self.insist(f"mesh state put {self.keys[-1]} stored")
        for pod in self.kubelet.pods.values():
            read = f"""curl -fsS --cacert tls/ca.crt --resolve meshstore.meshstore.svc:7401:{pod.ip} \
                -H "Authorization: Bearer $(cat tls/admin.token)" -H 'Content-Type: application/json' \
                https://meshstore.meshstore.svc:7401/meshstore.v1.Mesh/GetState"""
            answers = self.insist("\n".join(f"""{read} -d '{{"key": "{key}"}}'""" for key in self.keys))
            assert answers.count(base64.b64encode(b"stored").decode()) == len(self.keys), answers
            assert pod.probe("livenessProbe")
            assert not pod.exits, f"{pod.name} has exited with {pod.exits}"
            assert "has moved" not in pod.log.read_text()
        print(f"ok {after}", flush=True)

    def crash(self, *nodes: int, next_ip: dict[str, str] | None = None) -> None:
        with self.kubelet.lock:
            self.kubelet.next_ip = next_ip or {}
            for node in nodes:
                self.kubelet.pods[f"meshstore-{node}"].vanish()
                assert call("DELETE", f"{NAMESPACE}/pods/meshstore-{node}?gracePeriodSeconds=0")[0] == 200

    def ips(self) -> dict[str, str]:
        return {name: pod.ip for name, pod in sorted(self.kubelet.pods.items())}

    def install(self) -> None:
        self.follow("security init")
        assert not {"ca.key", "admin.token", "admin.key"} & set(by_name("secrets")["meshstore-tls"]["data"])
        assert self.attempt("kubectl -n meshstore exec -i service/meshstore -- meshstore status </dev/null").returncode
        self.intact("installed", 1, 2, 3)

    def console_and_metrics(self) -> None:
        """Fetches the console and metrics by the host names that the manual gives for browsers and Prometheus."""
        for host, path, content in [
            ("localhost", "/", "<title>"),
            ("meshstore-1.nodes.meshstore.svc", "/metrics", "meshstore_ready"),
            ("meshstore.meshstore.svc", "/metrics", "meshstore_ready"),
        ]:
            route = f"--connect-to ::{self.ips()['meshstore-1']}:"
            assert content in self.shell(
                f"curl -fsS --compressed --cacert tls/ca.crt {route} https://{host}:7601{path}"
            )

    def mistakes_are_refused(self) -> None:
        apply = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors -f"
        self.shell(f"{apply} .")
        for change, refusal in [
            ("s/readinessProbe/readynessProbe/", 'unknown field "spec.template.spec.containers[0].readynessProbe"'),
            ("s/runAsNonRoot: true/runAsNonRoot: false/", "would violate PodSecurity"),
        ]:
            done = self.attempt(f"sed '{change}' statefulset.yaml | {apply} -")
            assert done.returncode and refusal in done.stderr, done.stderr
        print("ok the API server takes the manifests, but no misspelled field", flush=True)

    def budget_allows(self, disruptions: int) -> None:
        path = "/apis/policy/v1/namespaces/meshstore/poddisruptionbudgets/meshstore"
        until(f"a budget of {disruptions}", lambda: get(path)["status"]["disruptionsAllowed"] == disruptions)

    def tokens_and_certificates(self) -> None:
        token = re.search(r"\S{40,}", self.follow("token create"))
        assert token
        put = "meshstore --endpoints meshstore.meshstore.svc:7401 --token-file /dev/stdin kv set key 1 --namespace billing"
        self.insist(f"echo {token[0]} | kubectl -n meshstore exec -i service/meshstore -- {put}")
        self.follow("--replace")
        served = f"openssl s_client -connect {self.ips()['meshstore-1']}:7601 </dev/null | openssl x509"
        self.insist(f"cmp <({served}) <(openssl x509 <tls/node-1.crt)")
        print("ok a new token and a new certificate", flush=True)

    def addresses_change(self) -> None:
        dns = self.kubelet.dns
        self.crash(1)
        self.intact("one pod at another address", 1, 2, 3)

        self.budget_allows(1)
        # A leader that restarts quickly may be elected again, and then no other pod could pass writes on to it.
        self.insist("mesh member transfer 3")
        dns.outdated = {"meshstore-2": []}
        self.crash(2)
        until("questions for the name", lambda: len(dns.misled) > 20)
        self.budget_allows(0)
        self.insist("mesh state put meanwhile value")
        dns.outdated = {}
        self.intact("a name that did not resolve for a while", 1, 2, 3)

        before = self.ips()
        self.shell("kubectl -n meshstore delete pods --all --wait=false")
        self.intact("all pods at other addresses", 1, 2, 3)
        assert not set(before.values()) & set(self.ips().values())

        # At first every name resolves to the wrong node.
        names = list(self.ips())
        ips = list(self.ips().values())
        swapped = dict(zip(names, ips[1:] + ips[:1], strict=True))
        dns.outdated = {name: [ip] for name, ip in self.ips().items()}
        self.crash(1, 2, 3, next_ip=dict(swapped))
        until("the pods", lambda: self.ips() == swapped and all(pod.started for pod in self.kubelet.pods.values()))
        dns.misled.clear()
        until("questions for the names", lambda: len(dns.misled) > 20)
        dns.outdated = {}
        self.intact("all pods at each other's addresses, with outdated DNS", 1, 2, 3)

    def upgrade(self) -> None:
        self.follow("image:")
        self.intact("a rolling update", 1, 2, 3)
        assert {pod.container["image"] for pod in self.kubelet.pods.values()} == {"meshstore:0.2.0"}

    def members_change(self) -> None:
        self.follow("add 4")
        self.intact("grown", 1, 2, 3, 4, 5)
        self.follow("start: 3")
        self.intact("shrunk", 3, 4, 5)

        self.shell("kubectl -n meshstore delete pvc data-meshstore-4 --wait=false")
        self.crash(4)
        until("the empty node to refuse", lambda: (pod := self.kubelet.pods.get("meshstore-4")) and 1 in pod.exits)
        self.follow("member remove 4")
        self.voters(3, 5, 6, 7)
        self.follow("start: 5")
        self.intact("a lost volume", 5, 6, 7)
        self.crash(5, 6, 7)
        self.intact("a restart without any of the first nodes", 5, 6, 7)


def main(binary: Path, home: Path) -> None:
    with control_plane.scratch(home):
        story = Story(binary, home)
        story.install()
        story.console_and_metrics()
        story.mistakes_are_refused()
        story.tokens_and_certificates()
        story.addresses_change()
        story.upgrade()
        story.members_change()
        assert not story.unused, f"commands of the manual that were not run: {story.unused}"


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
