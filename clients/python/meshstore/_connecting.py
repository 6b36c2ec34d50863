"""Collects the settings of a connection from arguments, files and the environment. Error messages never contain secrets."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from multiprocessing.reduction import ForkingPickler
from pathlib import Path
from typing import Any, TypedDict, Union

from ._arguments import text
from .errors import UnsupportedType, invalid, wrong_type

Pem = Union[str, "os.PathLike[str]", bytes]
"""The path of a file, or its content as bytes."""

_SCHEME = "meshstore://"
_SECRET = re.compile(r"@|mst_[^_]+_|[?&](token|password)", re.IGNORECASE)
_MAX_FILE_BYTES = 4 << 20
_SECRET_FILES = ("key", "token_file")
_VARIABLES = ("ca", "cert", "key", "token", "token_file", "server_id")


class Credentials(TypedDict, total=False):
    """TLS certificates and the client's credentials. If none is given, the variables `MESHSTORE_CA` and so on are read."""

    ca: Pem | None
    cert: Pem | None
    key: Pem | None
    token: str | None
    token_file: str | os.PathLike[str] | None
    server_id: str | None


@dataclass(frozen=True)
class Source:
    """A certificate, a key or a token. If it has a path, the native module reloads the file when it changes."""

    content: bytes = field(repr=False)
    path: str | None = None


@dataclass(frozen=True)
class Settings:
    """The resolved settings of a connection, in the form that the native module expects."""

    url: str
    ca: Source | None
    identity: tuple[Source, Source] | None
    token: Source | None
    server_id: str | None


class Target:
    """A cluster's address and the sources of its credentials.

    Pickles end up in queues, caches and files, so a pickled target only names files and variables, and holds no secret.
    """

    def __init__(self, url: str, sources: Mapping[str, object], token_is_in_environment: bool) -> None:
        self._url = url
        self._sources = sources
        self._token_is_in_environment = token_is_in_environment
        self._settings: Settings | None = None

    def settings(self) -> Settings:
        """Reads the credentials. They are cached, since a forked worker may have dropped the privileges to read their files."""
        if self._settings is None:
            given: dict[str, Any] = dict(self._sources)
            if self._token_is_in_environment:
                given["token"] = os.environ.get("MESHSTORE_TOKEN")
                if not given["token"]:
                    raise invalid("token", "this client takes it from MESHSTORE_TOKEN; set that in this process, too")
            self._settings = Settings(
                url=self._url,
                ca=_read("ca", given["ca"]) if given else None,
                identity=(_read("cert", given["cert"]), _read("key", given["key"])) if "cert" in given else None,
                token=_token(given.get("token"), given.get("token_file")),
                server_id=text("server_id", given["server_id"]) if "server_id" in given else None,
            )
            self._sources = {name: _absolute(name, source) for name, source in self._sources.items()}
        return self._settings

    def __reduce__(self) -> tuple[Any, ...]:
        for name, source in self._sources.items():
            if name == "token" or (name in _SECRET_FILES and isinstance(source, bytes)):
                instead = "the path of the key" if name == "key" else "the path of a token_file, or MESHSTORE_TOKEN"
                raise invalid(
                    name, f"is a secret, and is not put into a pickle; connect with {instead}", UnsupportedType
                )
        return self._reduce_with_secrets()

    def _reduce_with_secrets(self) -> tuple[Any, ...]:
        return Target, (self._url, self._sources, self._token_is_in_environment)

    def __deepcopy__(self, memo: object) -> Target:
        return self


# Pickles made by multiprocessing may contain secrets: they are not stored, and go only to the program's own workers.
ForkingPickler.register(Target, Target._reduce_with_secrets)


def target(url: str | None, credentials: Credentials, env: Mapping[str, str] | None = None) -> Target:
    env = os.environ if env is None else env
    for name in credentials.keys() - set(_VARIABLES):
        raise invalid(name, f"is not an argument; credentials are {', '.join(_VARIABLES)}")
    given: dict[str, object] = {name: value for name, value in credentials.items() if value is not None}
    if not given:
        given = {name: value for name in _VARIABLES if (value := env.get(f"MESHSTORE_{name.upper()}"))}
    if given and "ca" not in given:
        raise invalid("ca", "is required with a token, a certificate or a server_id, since they need TLS")
    if ("cert" in given) != ("key" in given):
        raise invalid("key" if "cert" in given else "cert", "is missing; give both cert and key")
    token_is_in_environment = "token" in given and credentials.get("token") is None and env is os.environ
    if token_is_in_environment:
        del given["token"]
    url = _url(env.get("MESHSTORE_ENDPOINTS") or "127.0.0.1" if url is None else url)
    return Target(url, given, token_is_in_environment)


def _absolute(name: str, source: object) -> object:
    """Makes a path absolute, so that it stays valid in a process with another working directory."""
    if name in ("token", "server_id") or not isinstance(source, (str, os.PathLike)):
        return source
    return Path(source).absolute()


def _url(url: str) -> str:
    if _SECRET.search(text("url", url)):
        raise invalid("url", "must not contain credentials, since URLs end up in logs; pass token= or token_file=")
    if not url.isascii():
        raise invalid("url", "must be ASCII")
    return url if "://" in url else _SCHEME + url


def _token(token: object, file: object) -> Source | None:
    if file is not None:
        if token is not None:
            raise invalid("token", "cannot be combined with token_file")
        return _read("token_file", file)
    if token is None:
        return None
    if not isinstance(token, str):
        raise wrong_type("token", "a str", token)
    if not token.isascii():
        raise invalid("token", "must be as it was given: printable characters without spaces")
    return Source(token.encode())


def _read(name: str, source: object) -> Source:
    if isinstance(source, bytes):
        return Source(source)
    if not isinstance(source, (str, os.PathLike)):
        raise wrong_type(name, "a path or bytes", source)
    try:
        path = Path(source).absolute()
        with path.open("rb") as file:
            content = file.read(_MAX_FILE_BYTES + 1)
        if len(content) <= _MAX_FILE_BYTES:
            return Source(content, str(path) if path.is_file() else None)
        reason = f"it has more than {_MAX_FILE_BYTES >> 20} MiB, so it is no credential"
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or "this is no path"
    # Raise outside the `except` block, so that the original error is not chained. It shows the path, which may be the secret
    # itself.
    is_secret = name in _SECRET_FILES or _SECRET.search(str(source)) or "-----" in str(source)
    raise invalid(name, f"the file {'' if is_secret else f'{source} '}cannot be read: {reason}")
