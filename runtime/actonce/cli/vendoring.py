"""Packs the running Actonce into a wheel, for a project to keep.

Actonce is on no package index, so its bare name may fetch a stranger's package. Nor does the place that it came from
serve: a local file is not on a teammate's machine, and an image build has no key to a private repository.
"""

from __future__ import annotations

import base64
import csv
import hashlib
import importlib.resources
import io
import json
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from importlib.resources.abc import Traversable
from urllib.parse import quote, urlsplit

from actonce import __version__
from actonce.cli.distribution import own_distribution
from actonce.cli.failure import Failure

PACKAGES = ("actonce", "actonce_crdt", "actonce_transports")
LEFT_OUT = ("__pycache__", "node_modules", ".env")
"""What work in a source folder leaves behind."""
WHEEL = "Wheel-Version: 1.0\nGenerator: actonce\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


@dataclass(frozen=True)
class Vendored:
    """A wheel of Actonce. The same installation always gives the same bytes."""

    path: str
    """Where it goes, relative to the project."""
    content: bytes
    origin: str
    """Where the user got Actonce, as a phrase on one line and without credentials."""


def vendored() -> Vendored:
    """This needs no network, and works when the origin is gone or unknown.

    Raises:
        Failure: Actonce's metadata is missing, or one of its files cannot be read.
    """
    distribution = own_distribution()
    info = f"actonce-{__version__}.dist-info"
    try:
        files = dict(file for name in PACKAGES for file in _read(importlib.resources.files(name), name))
    except OSError as error:
        raise Failure(f"Actonce cannot be copied into the project: {error}") from None
    files |= {f"{info}/{name}": text.encode() for name, text in {**distribution.files, "WHEEL": WHEEL}.items()}
    files[f"{info}/RECORD"] = _record(files, f"{info}/RECORD")
    return Vendored(f"vendor/actonce-{__version__}-py3-none-any.whl", _zip(files), origin_of(distribution.direct_url))


def origin_of(direct_url: str | None) -> str:
    """Describe the text of a `direct_url.json`. Of a download only the file is named, since its path may be a key."""
    try:
        record = json.loads(direct_url or "")
        url = urlsplit(record["url"])
        if "vcs_info" in record:
            vcs, commit = record["vcs_info"]["vcs"], record["vcs_info"]["commit_id"]
            user, _, host = url.netloc.rpartition("@")
            login = "git@" if user == "git" else ""  # any other name may be a token
            return quote(f"{vcs}+{url.scheme}://{login}{host}{url.path}@{commit}", safe="+:/@%[]")
        if "archive_info" in record:
            return f"the file {quote(url.path.rpartition('/')[2], safe='+%')}"
    except ValueError, LookupError, TypeError:
        pass
    return "a local copy"


def _read(folder: Traversable, path: str) -> Iterator[tuple[str, bytes]]:
    for entry in sorted(folder.iterdir(), key=lambda entry: entry.name):
        if entry.name in LEFT_OUT:
            continue
        if entry.is_dir():
            yield from _read(entry, f"{path}/{entry.name}")
        elif entry.is_file():  # not the dangling link with which an editor locks a file
            yield f"{path}/{entry.name}", entry.read_bytes()


def _record(files: dict[str, bytes], own_name: str) -> bytes:
    text = io.StringIO()
    rows = csv.writer(text, lineterminator="\n")
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        rows.writerow((name, f"sha256={digest}", len(content)))
    rows.writerow((own_name, "", ""))
    return text.getvalue().encode()


def _zip(files: dict[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)  # with a fixed date
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return packed.getvalue()
