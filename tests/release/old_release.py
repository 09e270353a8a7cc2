"""A runnable copy of a release. The latest may share a mesh with the current code, and the others make data for it.

    rig.start("a", "--new", program=old_release("0.2.0"))

The source comes from the history of this checkout, or from `ACTONCE_RELEASE_SOURCE`: a git repository that has the
commit, its unpacked source, or a folder with that source under the version's name. Tests that use it need git, so they
are marked `slow`, or `soak` if they run an earlier release than the latest.
"""

import hashlib
import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from tests.marks import others_soak
from tests.release.program import ROOT, SOURCE_ROOTS, Program

from actonce_crdt import VERSION

SOURCE_VARIABLE = "ACTONCE_RELEASE_SOURCE"
OLD_AGENTS_SDK = "openai-agents==0.30.0"
"""The last version of the OpenAI Agents SDK with which the adapters of the old releases were tested."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    commit: str
    digest: str
    """`source_digest` of that commit."""
    mesh_version: int


RELEASES = {
    "0.1.0": Release(
        commit="82a33069787200570e0d6259f61b0ea10aed7808",
        digest="fc5944f6f875541c6787d8173c1d2bd64d6d8389ad5674954b3e7be13c5bc409",
        mesh_version=1,
    ),
    "0.2.0": Release(
        commit="eef1cd40226df278861d600809b68fec900ab768",
        digest="f6cce29732d990291b86340ef5818507fb9a6c5c0c94f63a02caa0dc7df2c473",
        mesh_version=2,
    ),
    "0.3.0": Release(
        commit="f601e1a912d07dcea7b302326de14d5ed8c52ac6",
        digest="74795ed4462d4acb9048278e3fbe2407bec99dfd27905f60e6856582986f1811",
        mesh_version=3,
    ),
    "0.4.0": Release(
        commit="00536a92d4bd763cb20d7adbeef63a042244fb7b",
        digest="afa689411853413e7983724febde863af833be7a3d7c1f0fd79412de45e0c06f",
        mesh_version=4,
    ),
    "0.5.0": Release(
        commit="38795f062406b678f1bd1add56897cace4216033",
        digest="f91a8da9740e30402714e996d2d67d8023e5fb2f6674bd294c9b7b1c47ca8517",
        mesh_version=5,
    ),
    "0.6.0": Release(
        commit="17af78991cc487758793fa99b9d48da3fb95b598",
        digest="146249452003ce404b77fef0e4b3cf6aafd07dcb38a31b17b5fc4b6fc0a6dfb2",
        mesh_version=5,
    ),
    "0.7.0": Release(
        commit="f3020107ecfdd6512de30a7eaf4501bf7366537c",
        digest="a5333e94c2f8b16077c60a428a7a07a7c889d4e4b660ed3079c58ca4dfef58c8",
        mesh_version=6,
    ),
    "0.8.0": Release(
        commit="f99ac629f66298c597bda977ad42336bf2870e43",
        digest="ec74f058dd608f14e643daeabcb1ac00309e8f746067e45e65599e75f947839f",
        mesh_version=6,
    ),
    "0.9.0": Release(
        commit="8c2c453853eeb6aa6bef334b1f469a9e2629a319",
        digest="c20e70945835392d8290ef2fb4c2403c09288f576fd5335e194a03b92d58fa1d",
        mesh_version=7,
    ),
}
LATEST = list(RELEASES)[-1]


class ReleaseUnavailable(Exception):
    """The source of the release cannot be found."""


def old_release(version="0.1.0"):
    """The release as a `Program`. Without its source the test is skipped, or fails if the variable is set."""
    named = os.environ.get(SOURCE_VARIABLE)
    try:
        return Program(source=find_source(Path(named or ROOT).resolve(), version))
    except ReleaseUnavailable as error:
        reason = (
            f"the source of release {version} ({RELEASES[version].commit[:7]}) is not available: {error}. "
            f"Set {SOURCE_VARIABLE} to a git repository that has this commit, or to a folder with its unpacked source "
            f"in {version}/."
        )
    if named:
        pytest.fail(reason)
    pytest.skip(reason)


def with_old_sdk(program):
    """Return an old release with an OpenAI Agents SDK that its adapter accepts. The first call downloads that."""
    target = cache_folder() / OLD_AGENTS_SDK
    if not target.exists():
        with creating(target) as folder:
            install = ["install", "--quiet", "--no-deps", "--target", str(folder), OLD_AGENTS_SDK]
            subprocess.run([sys.executable, "-m", "pip", *install], check=True)
    return replace(program, libraries=(target,))


def releases_from(first):
    """This release and all later ones, as the values of a parameter. All but the latest are marked `soak`."""
    names = list(RELEASES)
    return others_soak(names[names.index(first) :], but=[LATEST])


def start_at_version_of(rig, release):
    """Leave replica a running alone, on the current code, in a mesh that can still return to the release."""
    if RELEASES[release].mesh_version == VERSION:
        rig.start("a", "--new")
    else:
        rig.start("b", "--new", program=old_release(release))
        rig.start("a", "--roster=a", join="b")
        rig.wait_for_route("/readyz")
        rig.stop("b")  # it is remembered, so it holds the version back
    rig.wait_for_route("/readyz")


def find_unpacked(origin, version):
    """The folder with the release's source, or None if it must be taken from git."""
    for folder in (origin, origin / version):
        if source_digest(folder) == RELEASES[version].digest:
            return folder
    if not (origin / ".git").exists():
        raise ReleaseUnavailable(f"{origin} is neither that source nor a git repository")
    return None


def find_source(origin, version):
    release = RELEASES[version]
    if (folder := find_unpacked(origin, version)) is not None:
        return folder
    cached = cache_folder() / release.commit
    if cached.exists() and source_digest(cached) != release.digest:  # cleaners of temporary files remove single files
        shutil.rmtree(cached, ignore_errors=True)
    if not cached.exists():
        unpack(repository=origin, commit=release.commit, target=cached)
    assert source_digest(cached) == release.digest, f"{cached} is not the source of {release.commit}"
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


def unpack(*, repository, commit, target):
    command = ["git", "-C", str(repository), "archive", commit, *SOURCE_ROOTS.values()]
    try:
        archived = subprocess.run(command, capture_output=True, check=False)
    except FileNotFoundError:
        raise ReleaseUnavailable("git is not installed") from None
    if archived.returncode:
        raise ReleaseUnavailable(f"git archive in {repository}: {archived.stderr.decode().strip()}")
    with creating(target) as folder, tarfile.open(fileobj=io.BytesIO(archived.stdout)) as archive:
        archive.extractall(folder)


@contextmanager
def creating(target):
    """Yield a folder to fill. The target appears whole or not at all, so parallel test processes may race for it."""
    with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
        folder = Path(scratch) / "source"
        yield folder
        try:
            folder.rename(target)
        except OSError:
            if not target.exists():
                raise
