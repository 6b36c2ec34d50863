"""Prints the licences of the libraries that the command and the native modules contain. Most require that of a binary.

Its argument is the target of Rust that they are built for; the default is this machine.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

SHIPPED = ["meshstore", "meshstore-python", "meshstore-javascript"]
NOTICE = re.compile(r"licen[sc]e|copying|copyright|notice", re.IGNORECASE)
CONSOLE = Path(__file__).parents[1] / "src/server/edges/console/page/licenses.txt"


def main() -> None:
    target = sys.argv[1] if len(sys.argv) > 1 else "host-tuple"
    linked = linked_crates(target)
    described = json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={target}"))["packages"]
    crates_by_text: dict[str, list[str]] = defaultdict(list)
    print("Rust crates in meshstore, and their licences\n")
    for crate in sorted(described, key=lambda crate: (crate["name"], crate["version"])):
        name = f"{crate['name']} v{crate['version']}"
        # Crates of this repository have no source.
        if crate["source"] and name in linked:
            print(f"{name}: {crate['license']}")
            for text in notices(Path(crate["manifest_path"]).parent):
                crates_by_text[text].append(name)
    for text, names in crates_by_text.items():
        print("", "=" * 80, *names, "", text, sep="\n")
    print("", "=" * 80, "The console's libraries, and their licences\n", sep="\n")
    print(CONSOLE.read_text(encoding="utf-8"))


def linked_crates(target: str) -> set[str]:
    """Returns each crate as `NAME vVERSION`, without those that only builds and tests use."""
    packages = [f"--package={name}" for name in SHIPPED]
    options = [f"--target={target}", "--edges=normal,no-proc-macro", "--prefix=none", "--color=never"]
    tree = cargo("tree", *packages, *options)
    return {" ".join(line.split()[:2]) for line in tree.splitlines()}


def notices(crate: Path) -> list[str]:
    """Returns the texts of a crate's licence files, including those of the C libraries that it bundles."""
    files = (file for file in crate.rglob("*") if NOTICE.match(file.name) and file.is_file() and file.suffix != ".rs")
    return sorted({file.read_text(encoding="utf-8", errors="replace").strip() for file in files})


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked", "--quiet"], encoding="utf-8")


if __name__ == "__main__":
    main()
