"""A runnable copy of the release, for tests that mix it with the current code.

    rig.start("a", "--new", program=old_release())

The source comes from the history of this checkout, or from `ACTONCE_RELEASE_SOURCE`: a git repository that has the
commit, or a folder with its unpacked source. Tests that use it need git, so they are marked `slow`.
"""

import hashlib
import io
import os
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path

import pytest
from tests.release.program import ROOT, SOURCE_ROOTS, Program

COMMIT = "82a33069787200570e0d6259f61b0ea10aed7808"
SOURCE_DIGEST = "fc5944f6f875541c6787d8173c1d2bd64d6d8389ad5674954b3e7be13c5bc409"
"""`source_digest` of that commit."""
SOURCE_VARIABLE = "ACTONCE_RELEASE_SOURCE"


class ReleaseUnavailable(Exception):
    """The source of the release cannot be found."""


def old_release():
    """The release as a `Program`. Without its source the test is skipped, or fails if the variable is set."""
    named = os.environ.get(SOURCE_VARIABLE)
    try:
        return Program(source=find_source(Path(named or ROOT).resolve()))
    except ReleaseUnavailable as error:
        reason = (
            f"the source of release {COMMIT[:7]} is not available: {error}. "
            f"Set {SOURCE_VARIABLE} to a git repository that has this commit, or to its unpacked source."
        )
    if named:
        pytest.fail(reason)
    pytest.skip(reason)


def find_source(origin):
    if source_digest(origin) == SOURCE_DIGEST:
        return origin
    if not (origin / ".git").exists():
        raise ReleaseUnavailable(f"{origin} is neither that source nor a git repository")
    cached = cache_folder() / COMMIT
    if cached.exists() and source_digest(cached) != SOURCE_DIGEST:  # cleaners of temporary files remove single files
        shutil.rmtree(cached, ignore_errors=True)
    if not cached.exists():
        unpack(repository=origin, target=cached)
    assert source_digest(cached) == SOURCE_DIGEST, f"{cached} is not the source of {COMMIT}"
    return cached


def source_digest(source):
    """SHA-256 over the names and contents of the modules of the three packages."""
    digest = hashlib.sha256()
    for package, folder in SOURCE_ROOTS.items():
        for name in sorted(path.relative_to(source).as_posix() for path in (source / folder / package).rglob("*.py")):
            digest.update(name.encode() + b"\0" + (source / name).read_bytes() + b"\0")
    return digest.hexdigest()


def cache_folder():
    """Private to this user, because the code in it is run."""
    folder = Path(tempfile.gettempdir()) / f"actonce-releases-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    assert folder.lstat().st_uid == os.getuid(), f"{folder} belongs to another user"
    return folder


def unpack(*, repository, target):
    """The target appears whole or not at all, so parallel test processes may race for it."""
    command = ["git", "-C", str(repository), "archive", COMMIT, *SOURCE_ROOTS.values()]
    try:
        archived = subprocess.run(command, capture_output=True, check=False)
    except FileNotFoundError:
        raise ReleaseUnavailable("git is not installed") from None
    if archived.returncode:
        raise ReleaseUnavailable(f"git archive in {repository}: {archived.stderr.decode().strip()}")
    with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
        unpacked = Path(scratch) / "source"
        with tarfile.open(fileobj=io.BytesIO(archived.stdout)) as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
            archive.extractall(unpacked)
        try:
            unpacked.rename(target)
        except OSError:
            if not target.exists():
                raise
