"""Runs Kubernetes' control plane with three nodes as its only store. It begins on etcd, and moves as the manual says.

Start it through `tests/etcd/check BINARY kubernetes`, or in a network namespace of its own.
"""

import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory

import servers
from kube import steps
from kube.control_plane import ControlPlane

STEPS = [
    steps.updates,
    steps.custom_resources,
    steps.largest_objects,
    steps.expiring_events,
    steps.killed_leader,
    steps.rolling_restart,
    steps.outage,
    steps.compaction,
    steps.namespace_deletion,
    steps.start_with_large_secrets,
]
# The flags that kubeadm uses.
ETCD_FLAGS = ["--unsafe-no-fsync=false", "--experimental-watch-progress-notify-interval=5s"]


def main() -> None:
    parser = servers.command_line(__doc__)
    parser.add_argument("--programs", type=Path, required=True, help="the directory of kube-apiserver")
    parser.add_argument("--objects", type=int, default=2_000)
    parser.add_argument("--measure", choices=["etcd", "meshstore"], help="only create and list objects, on this store")
    options = parser.parse_args()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    ours = servers.meshstore(options.binary, 3)
    theirs = servers.etcd(options.etcd, 3, ETCD_FLAGS) if options.measure else servers.etcd(options.etcd)
    with ExitStack() as stack:
        home = Path(stack.enter_context(TemporaryDirectory(prefix="meshstore-kubernetes-")))
        first = stack.enter_context(ours if options.measure == "meshstore" else theirs)
        kube = stack.enter_context(closing(ControlPlane(options.programs.resolve(), home, first)))
        kube.start_api_server()
        if not options.measure:
            kube.start_controllers()
            steps.move(kube, stack.enter_context(ours))
        steps.many_objects(kube, options.objects)
        for step in [] if options.measure else STEPS:
            step(kube)
            print(f"{step.__name__}: passed", flush=True)


if __name__ == "__main__":
    main()
