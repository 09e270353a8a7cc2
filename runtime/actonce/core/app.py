"""The version of the app that a handler belongs to, by which replay knows that there was a deploy.

The app is the handler's whole package, and each package or module that one of its files imports. An installed
distribution other than the handler's own counts by the hashes in its list of files, and is not looked into.
It is all read from files, wherever they lie: which modules a process has loaded differs from one replica to the next.
"""

from __future__ import annotations

import dis
import marshal
import os
import re
import sys
import zipfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path
from types import CodeType
from typing import Any, NamedTuple

from actonce.core.source_text import code_text, compiled_text

VERSION_VARIABLE = "ACTONCE_APP_VERSION"
DIGEST_BYTES = 6

_NOT_OF_APP = sys.stdlib_module_names | {"actonce", "actonce_crdt", "actonce_transports"}
_IMPORT = re.compile(r"(?:^|[:;])[ \t]*(?:from[ \t]+(\w+)[\w.]*[ \t]+import\b|import[ \t]+([\w., \t]+))", re.MULTILINE)
_LISTED_MODULE = re.compile(r"^(\w+)(?:/[^,\n]*)?\.py,[^,\n]*", re.MULTILINE)
_PUBLISHED = re.compile(rb"^(Home-page|Project-URL|License[\w-]*): (?!UNKNOWN)", re.MULTILINE)
_PYC_HEADER_BYTES = 16

_Folder = Path | zipfile.Path


class _Installed(NamedTuple):
    """A package or module of a distribution."""

    distribution: str
    digest: bytes


class _Import:
    """One import of a handler's module. The next one may have read other files."""

    def __init__(self, names: Mapping[str, Any]) -> None:
        self.names = names
        self._spec = names.get("__spec__")

    def __hash__(self) -> int:
        return id(self.names)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Import) and other.names is self.names and other._spec is self._spec


def modules_digest(names: Mapping[str, Any]) -> bytes:
    """A digest of the app of the module with these global variables. Call it before a deploy replaces its files."""
    return _modules_digest(_Import(names))


def app_version(code: bytes) -> bytes:
    """Of an app whose code has this digest. The variable is read late, since an app may load its `.env` late."""
    return _digest(code + os.fsencode(os.environ.get(VERSION_VARIABLE, "")))


@lru_cache(maxsize=32)
def _modules_digest(module: _Import) -> bytes:
    file = module.names.get("__file__")
    package = str(module.names.get("__package__") or "")
    if not isinstance(file, str) or package.partition(".")[0] in _NOT_OF_APP:
        return b""
    parts = Path(file).absolute().parts
    depth = package.count(".") + 2 if package else 1
    own = Path(parts[-depth]).stem if len(parts) > depth else ""
    paths = dict.fromkeys([str(Path(*parts[:-depth])), *(os.path.abspath(one) for one in sys.path)])
    roots = [root for root in map(_open_folder, paths) if root is not None]
    return _digest(repr(sorted(_digests_from(own, roots).items())).encode())


def _digests_from(own: str, roots: list[_Folder]) -> dict[str, bytes]:
    """By top-level name, for the handler's package and all that the app imports."""
    digests: dict[str, bytes] = {}
    home = None
    pending = [own] if own else []
    while pending:
        name = pending.pop()
        if name in digests or (name in _NOT_OF_APP and name != own):
            continue
        root, place = _find(name, roots)
        installed = _installed_in(root).get(name) if root is not None else None
        home = installed and installed.distribution if name == own else home
        if installed is not None and installed.distribution != home:
            digests[name] = installed.digest
            continue
        modules = {} if place is None else dict(_modules_in(place, name))
        digests[name] = b"".join(_digest(path.encode() + modules[path].digest) for path in sorted(modules))
        pending += {imported for one in modules.values() for imported in one.imports}
    return digests


def _open_folder(path: str) -> _Folder | None:
    """An entry of `sys.path` is a folder, a zip file, or a folder in one."""
    with suppress(OSError, zipfile.BadZipFile):
        if os.path.isdir(path):
            return Path(path)
        archive = next((one for one in (Path(path), *Path(path).parents) if one.is_file()), None)
        if archive is not None:
            return zipfile.Path(archive).joinpath(*Path(path).relative_to(archive).parts or [""])
    return None


def _find(name: str, roots: list[_Folder]) -> tuple[_Folder | None, _Folder | None]:
    """The entry of `sys.path` that has a package or module, and its place. As in an import, a bare folder is last."""
    for files in ([f"{name}/__init__.py", f"{name}/__init__.pyc", f"{name}.py", f"{name}.pyc"], [f"{name}/"]):
        for root in roots:
            for file in files:
                with suppress(OSError):
                    if (root / file).exists():
                        return root, root / (f"{name}/" if "/" in file else file)
    for finder in sys.meta_path:  # some editable installs are known only to an import hook
        with suppress(Exception):
            if (spec := finder.find_spec(name, None)) is not None and spec.has_location and spec.origin:
                return None, Path(spec.origin).parent if spec.submodule_search_locations else Path(spec.origin)
    return None, None


# Modules


class _Module(NamedTuple):
    digest: bytes
    imports: frozenset[str]
    """Top-level names."""


_known: dict[bytes, _Module] = {}
"""By the hash of the file. Each module with a handler asks for all of the app."""


def _modules_in(place: _Folder, path: str) -> Iterator[tuple[str, _Module]]:
    """What cannot be imported by name is left out, such as a virtual environment in the package's folder."""
    with suppress(OSError, ValueError, EOFError):
        if place.name.endswith((".py", ".pyc")):
            content = place.read_bytes()
            key = blake2b(content).digest()
            if key not in _known:
                _known[key] = _read_module(content, is_compiled=place.name.endswith("c"))
            yield path, _known[key]
            return
        children = {one.name: one for one in place.iterdir()}
        for name, child in children.items() if "pyvenv.cfg" not in children else ():
            stem, _, suffix = name.partition(".")
            is_module = suffix == "py" or (suffix == "pyc" and f"{stem}.py" not in children)
            if is_module or (name.isidentifier() and name not in ("__pycache__", "node_modules") and child.is_dir()):
                yield from _modules_in(child, f"{path}.{stem}")


def _read_module(content: bytes, *, is_compiled: bool) -> _Module:
    if is_compiled:
        code = marshal.loads(content[_PYC_HEADER_BYTES:])
        return _Module(_digest(compiled_text(code).encode()), frozenset(_imports_of(code)))
    text = code_text(content.decode(errors="replace").replace("\r\n", "\n"))
    statements = _IMPORT.findall(_lines_with("import", text))
    found = (name for one, several in statements for name in (one or several).split(","))
    imports = frozenset(name.replace(".", " ").split()[0] for name in found if name.strip(" .\t"))
    return _Module(_digest(text.encode()), imports)


def _lines_with(part: str, text: str) -> str:
    """Select the lines that a pattern may match, which is much faster than to search all with it."""
    return "\n".join([line for line in text.split("\n") if part in line])


def _imports_of(code: CodeType) -> Iterator[str]:
    yield from (one.argval.partition(".")[0] for one in dis.get_instructions(code) if one.opname == "IMPORT_NAME")
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _imports_of(constant)


# Distributions


def library_of(package: str) -> str:
    """The distribution that has installed a loaded top-level package, if that names a website or a licence; else "".

    This makes the guess `licence_marks_a_library`: such a distribution is taken for a library, and any other for a part
    of the app. `features/changes/unsaved.py` stops the wrong case.
    """
    names = getattr(sys.modules.get(package), "__dict__", {})
    place = next(iter(names.get("__path__") or ()), names.get("__file__"))
    root = _open_folder(os.path.dirname(place)) if isinstance(place, str) else None
    with suppress(OSError):
        if root is not None and (installed := _installed_in(root).get(package)) is not None:
            metadata = (root / installed.distribution / "METADATA").read_bytes()
            return installed.distribution if _PUBLISHED.search(metadata) else ""
    return ""


def _installed_in(root: _Folder) -> Mapping[str, _Installed]:
    """By top-level name."""
    with suppress(OSError):
        return _read_lists(root, root.stat().st_mtime_ns if isinstance(root, Path) else 0)
    return {}


@lru_cache(maxsize=32)
def _read_lists(root: _Folder, changed_ns: int) -> Mapping[str, _Installed]:
    """`importlib.metadata` would take a second, since it makes an object of each file."""
    found = {}
    for folder in sorted((one for one in root.iterdir() if one.name.endswith(".dist-info")), key=str):
        with suppress(OSError):
            record = (folder / "RECORD").read_bytes().decode(errors="replace")
            listed = list(_LISTED_MODULE.finditer(_lines_with(".py,", record)))
            installed = _Installed(folder.name, _digest("\n".join(sorted(one[0] for one in listed)).encode()))
            found.update(dict.fromkeys((one[1] for one in listed), installed))
    return found


def _digest(content: bytes) -> bytes:
    return blake2b(content, digest_size=DIGEST_BYTES).digest()
