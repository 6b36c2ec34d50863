"""The build backend: maturin builds the wheel, and this module adds the `meshstore` binary and the licences to it.
A wheel for Windows has no binary, since a node does not run there.

maturin builds either a module or a program, not both. Settings, as `pip wheel -C NAME=VALUE` or in the environment:

    profile  MESHSTORE_PROFILE  the cargo profile; default: release
    binary   MESHSTORE_BINARY   the absolute path of a built command; default: cargo builds it
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import platform
import shutil
import stat
import subprocess
import tempfile
import zipfile
from pathlib import Path
from typing import Any, Optional

Settings = Optional[dict[str, Any]]

# Cargo runs in the checkout, so that it reads `.cargo/config.toml`.
ROOT = Path(__file__).resolve().parents[3]
# Maps each file in the wheel's `.dist-info/licenses` to its source in the checkout.
LICENCES = {
    "LICENSE-APACHE": "LICENSE-APACHE",
    "LICENSE-MIT": "LICENSE-MIT",
    "NOTICE": "NOTICE",
    "console.txt": "src/server/edges/console/page/licenses.txt",
}


def prepare_metadata_for_build_wheel(metadata_directory: str, config_settings: Settings = None) -> str:
    return str(_maturin().prepare_metadata_for_build_wheel(metadata_directory, _for_maturin(config_settings)))


def build_wheel(wheel_directory: str, config_settings: Settings = None, metadata_directory: str | None = None) -> str:
    return _build("build_wheel", wheel_directory, config_settings, metadata_directory)


def build_editable(
    wheel_directory: str, config_settings: Settings = None, metadata_directory: str | None = None
) -> str:
    return _build("build_editable", wheel_directory, config_settings, metadata_directory)


class UnsupportedOperation(Exception):
    """Build frontends recognise this exception by its name (PEP 517)."""


def build_sdist(sdist_directory: str, config_settings: Settings = None) -> str:
    raise UnsupportedOperation(
        "meshstore has no source distribution, since it needs its whole repository; build a wheel"
    )


def add_command(wheel: Path, command: Path | None) -> None:
    """Adds the licences to a wheel, and the binary, if there is one, as the script `meshstore`."""
    with zipfile.ZipFile(wheel) as built:
        files = [(entry, built.read(entry)) for entry in built.infolist()]
    [(record, listed)] = [file for file in files if file[0].filename.endswith(".dist-info/RECORD")]
    stem = record.filename.removesuffix(".dist-info/RECORD")
    added = {f"{stem}.dist-info/licenses/{name}": ROOT / source for name, source in LICENCES.items()}
    if command:
        added[f"{stem}.data/scripts/meshstore"] = command
    with zipfile.ZipFile(wheel, "w") as whole:
        for name, source in added.items():
            content = source.read_bytes()
            entry = zipfile.ZipInfo(name, record.date_time)
            entry.external_attr = (stat.S_IFREG | (0o755 if source is command else 0o644)) << 16
            whole.writestr(entry, content, zipfile.ZIP_DEFLATED)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
            listed += f"{name},sha256={digest},{len(content)}\n".encode()
        for entry, content in [*(file for file in files if file[0] is not record), (record, listed)]:
            whole.writestr(entry, content, zipfile.ZIP_DEFLATED)


def _build(hook: str, directory: str, settings: Settings, metadata_directory: str | None) -> str:
    build = getattr(_maturin(), hook)
    name: str
    if platform.system() == "Windows":
        name = build(directory, _for_maturin(settings), metadata_directory)
        add_command(Path(directory, name), None)
        return name
    command = Path(_setting(settings, "binary") or _build_command(_profile(settings)))
    if not command.is_file():
        raise SystemExit(f"the command {command} does not exist; give its absolute path")
    with tempfile.TemporaryDirectory() as scratch:
        copy = shutil.copy(command, scratch)
        if shutil.which("strip"):
            subprocess.run(["strip", copy], check=True)
        name = build(directory, _for_maturin(settings), metadata_directory)
        add_command(Path(directory, name), Path(copy))
    return name


def _build_command(profile: str) -> str:
    """Builds the binary, and returns its path."""
    build = ["cargo", "build", "--locked", "--profile", profile, "--package", "meshstore", "--bin", "meshstore"]
    told = subprocess.check_output([*build, "--message-format", "json-render-diagnostics"], cwd=ROOT)
    [path] = [path for line in told.splitlines() if (path := json.loads(line).get("executable"))]
    return str(path)


def _maturin() -> Any:
    if shutil.which("cargo") is None:
        raise SystemExit("meshstore has to be built for this platform, which needs Rust; see https://rustup.rs")
    # maturin would warn that it is not the backend.
    os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"
    import maturin  # noqa: PLC0415 (only a build installs it)

    return maturin


def _for_maturin(settings: Settings) -> Settings:
    return {"maturin.build-args": ["--locked", "--profile", _profile(settings)]}


def _profile(settings: Settings) -> str:
    return _setting(settings, "profile") or "release"


def _setting(settings: Settings, name: str) -> str | None:
    return (settings or {}).get(name) or os.environ.get(f"MESHSTORE_{name.upper()}")
