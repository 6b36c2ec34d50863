"""Measures the time from SIGKILL of an engine until dig through CoreDNS no longer returns its instance, on three nodes."""

import argparse
import random
import statistics
import tempfile
import time
from contextlib import closing
from pathlib import Path

from meshstore.testing import Cluster

import coredns
from meshes import Mesh
from processes import TTL
from waiting import until_equal

NAME = "billing.geant.mesh.internal"


def measure(mesh: Mesh, resolver: coredns.Resolver, program: Path) -> float:
    """Starts and kills a second instance, and returns for how many seconds it was still resolved."""
    engine = mesh.start(program, "victim")
    engine.declare("advertise billing ready")
    until_equal(lambda: resolver.dig(NAME), sorted(mesh.hosts.values()))
    # Any moment between two renewals is equally likely.
    time.sleep(TTL / 3 * (1 + random.random()))
    killed_at = time.monotonic()
    engine.kill()
    until_equal(lambda: resolver.dig(NAME), [mesh.hosts["survivor"]])
    return time.monotonic() - killed_at


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="an engine program")
    parser.add_argument("--rounds", type=int, default=20, help="how many instances are killed (default: 20)")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be 1 or more")
    with (
        Cluster(3, settings=coredns.settings()) as cluster,
        tempfile.TemporaryDirectory() as directory,
        coredns.serve(cluster, Path(directory)) as resolver,
        closing(Mesh(cluster, "geant", ["survivor", "victim"], {})) as mesh,
    ):
        mesh.start(arguments.program, "survivor").declare("advertise billing ready")
        seconds = [measure(mesh, resolver, arguments.program) for _ in range(arguments.rounds)]
    print(
        f"{len(seconds)} kills with a TTL of {TTL} s: gone from DNS after "
        f"min {min(seconds):.2f} s, median {statistics.median(seconds):.2f} s, max {max(seconds):.2f} s"
    )


if __name__ == "__main__":
    main()
