"""Finds the files that still hold a text which should be gone."""

from tests.release.rig import NAMES

MARKER = "passport-X7741"


def files_with_marker(rig, names=NAMES, marker=MARKER):
    files = [path for name in names for path in (rig.folder / name).rglob("*") if path.is_file()]
    return [path for path in files if marker.encode("latin-1") in path.read_bytes()]
