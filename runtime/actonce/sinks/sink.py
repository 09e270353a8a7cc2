"""Sinks that call a Python function or append to a file."""

from __future__ import annotations

import inspect
import json
import math
import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import anyio
import anyio.from_thread
import anyio.to_thread

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, GateClosed, SinkError, SinkRefused, SinkUnknown
from actonce.core.files import anchored, lock_file, require_posix, sync_file, unlock_file
from actonce.core.hooks import current_hooks, hooked, name_of
from actonce.core.naming import as_seconds
from actonce.core.sending import judged, watching_thread
from actonce.core.sink import Gate, as_receipt, checked_dedupe_concurrent
from actonce.core.values.annotations import signature
from actonce_crdt import Json

T = TypeVar("T")


class CallableSink:
    """Performs each effect by calling `fn(body, key)`, an async function or a sync one run in a worker thread.

    Its JSON-like result, such as a message id, is the receipt. The optional `lookup(key)` is called the same way, and
    returns None, False or an empty list for "not performed". The other options are as in `Sink`.

    An exception from `fn` counts as `SinkUnknown`, because it may have been raised after the effect happened. By
    default the effect is then not repeated. So does running longer than `publish_timeout_s`. A sync function cannot be
    stopped, and keeps running in its thread. Only `SinkRefused` counts as a refusal, and a client's error that proves
    one, such as a refused connection.
    """

    def __init__(
        self,
        fn: Callable[[Any, str], Any],
        *,
        lookup: Callable[[str], Any] | None = None,
        dedupe_window_s: Duration = 0.0,
        dedupe_concurrent: bool = False,
        publish_timeout_s: Duration = 60.0,
        lookup_lag_s: Duration | None = None,
        short_key: bool = False,
    ) -> None:
        """
        Raises:
            ConfigError: a function has the wrong signature, which would leave every effect in doubt and unperformed.
        """
        check_call(fn, "body", "key")
        if lookup is not None:
            check_call(lookup, "key")
        self.dedupe_window_s = as_seconds(dedupe_window_s, name="dedupe_window_s")
        self.dedupe_concurrent = checked_dedupe_concurrent(
            dedupe_concurrent, self.dedupe_window_s, window_option="dedupe_window_s"
        )
        self.publish_timeout_s = as_seconds(publish_timeout_s, name="publish_timeout_s")
        self.lookup_lag_s = as_seconds(lookup_lag_s, name="lookup_lag_s")
        self.short_key = short_key
        self.can_lookup = lookup is not None
        self._fn = fn
        self._lookup = lookup

    async def publish(self, body: Json, key: str, fence: int, gate: Gate) -> Json:
        hooks = current_hooks.get()
        fn = self._fn if hooks is None else hooks.wrap("effect", name_of(self._fn), self._fn)
        return await self._call(partial(watching_thread(fn), body, key), gate)

    async def lookup(self, key: str) -> Json | None:
        if self._lookup is None:
            raise SinkUnknown("this sink cannot be asked")
        found: Json = as_receipt(await self._call(partial(hooked(self._lookup), key), no_gate))
        return found

    async def aclose(self) -> None:
        pass

    async def _call(self, call: Callable[[], Any], gate: Gate) -> Json:
        try:
            with anyio.fail_after(self.publish_timeout_s) as scope:
                if inspect.iscoroutinefunction(call):
                    gate()
                    answer = call()
                else:
                    answer = await in_worker(gate, call)
                receipt: Json = await answer if inspect.isawaitable(answer) else answer
                return receipt
        except SinkError, GateClosed:
            raise
        except (Exception, SystemExit) as error:
            if isinstance(error, TimeoutError) and scope.cancelled_caught:
                raise SinkUnknown(f"no answer in {self.publish_timeout_s} s") from None
            raise judged(error) or SinkUnknown(f"{type(error).__name__}: {error}") from error


class FileSink:
    """Appends each effect to a file as one JSON line, `{"key", "fence", "body"}`, synced to disk, once per key.

    Replicas on one host may share the file on a local disk: it is locked while a line is written. A line torn by a
    crash does not count as an effect, and the next one starts on a new line. The file's keys are kept in memory, at
    about 150 bytes each.

    The sink reads its whole file when it starts, so rename the file from time to time. The sink then begins a new one.
    An effect that is in doubt at that moment may appear in both files.
    """

    dedupe_window_s = math.inf
    dedupe_concurrent = True
    publish_timeout_s = 5.0
    can_lookup = True
    is_lookup_built_in = True
    lookup_lag_s = 0.0
    """A lookup reads the file itself, and a write that comes late finds its key there."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        require_posix("FileSink")
        self.path = Path(path)
        self._offsets: dict[str, int] = {}
        self._read_to = 0
        self._inode = (0, 0)

    async def publish(self, body: Json, key: str, fence: int, gate: Gate) -> Json:
        try:
            line = json.dumps({"key": key, "fence": fence, "body": body}, allow_nan=False).encode() + b"\n"
        except (TypeError, ValueError) as error:
            raise SinkRefused(f"the body cannot be written as JSON: {error}", permanent=True) from None
        return await self._run_with_timeout(gate, partial(self._append, key, line))

    async def lookup(self, key: str) -> Json | None:
        return await self._run_with_timeout(no_gate, partial(self._find, key))

    async def aclose(self) -> None:
        pass

    async def _run_with_timeout(self, gate: Gate, call: Callable[[], T]) -> T:
        try:
            with anyio.fail_after(self.publish_timeout_s):
                return await in_worker(gate, call)
        except TimeoutError:
            raise SinkUnknown(f"{self.path}: no answer in {self.publish_timeout_s} s") from None

    def _append(self, key: str, line: bytes) -> Json:
        try:
            file = os.open(anchored(self.path), os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644)
        except OSError as error:
            raise SinkRefused(f"{self.path} cannot be opened: {error.strerror}") from None
        try:
            lock_file(file)
            self._catch_up(file)
            known = self._offsets.get(key)
            if known is not None:
                sync_file(file)  # whoever wrote it may have died before its own
                return {"offset": known}
            offset = os.fstat(file).st_size
            if offset and os.pread(file, 1, offset - 1) != b"\n":  # the torn line of a process that died
                line = b"\n" + line
                offset = offset + 1
            written = os.write(file, line)
            sync_file(file)
        except OSError as error:
            raise SinkUnknown(f"{self.path} cannot be written: {error.strerror}") from None
        finally:
            _close_locked(file)
        if written != len(line):
            raise SinkUnknown(f"{self.path}: {written} of {len(line)} bytes written")
        return {"offset": offset}

    def _find(self, key: str) -> Json | None:
        try:
            file = os.open(anchored(self.path), os.O_RDONLY)
            try:
                lock_file(file)
                self._catch_up(file)
                known = self._offsets.get(key)
            finally:
                _close_locked(file)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise SinkUnknown(f"{self.path} cannot be read: {error.strerror}") from None
        return None if known is None else {"offset": known}

    def _catch_up(self, file: int) -> None:
        """Read what was appended since, line by line; all of it, if it is another file now. The lock is held."""
        found = os.fstat(file)
        if (found.st_dev, found.st_ino) != self._inode or found.st_size < self._read_to:
            self._offsets = {}
            self._read_to = 0
            self._inode = (found.st_dev, found.st_ino)
        with os.fdopen(file, "rb", closefd=False) as lines:
            lines.seek(self._read_to)
            for line in lines:
                if not line.endswith(b"\n"):
                    break
                key = key_of(line)
                if isinstance(key, str):
                    self._offsets.setdefault(key, self._read_to)
                self._read_to += len(line)


def _close_locked(file: int) -> None:
    with suppress(OSError):
        unlock_file(file)  # a forked child may hold a copy of the descriptor
    os.close(file)


def key_of(line: bytes) -> object:
    try:
        record = json.loads(line)
    except ValueError:
        return None
    return record.get("key") if isinstance(record, dict) else None


def check_call(fn: Callable[..., Any], *names: str) -> None:
    """
    Raises:
        ConfigError: `fn` does not take these.
    """
    try:
        signature(fn).bind(*names)
    except TypeError as error:
        raise ConfigError(f"{fn!r} cannot be a sink's: called with {' and '.join(names)}: {error}") from None
    except ValueError, NameError, AttributeError:
        pass  # a builtin without a signature, or a `__signature__` that evaluates an undefined name


async def in_worker[T](gate: Gate, call: Callable[[], T]) -> T:
    """Run `call` in a worker thread. The gate runs on the event loop, but only once the thread is there."""

    def work() -> T:
        anyio.from_thread.check_cancelled()
        anyio.from_thread.run_sync(gate)
        return call()

    # Use a separate limiter: the program's own threads may all be waiting for this effect.
    return await anyio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=anyio.CapacityLimiter(1))


def no_gate() -> None:
    """The gate for read-only calls, which always passes."""
