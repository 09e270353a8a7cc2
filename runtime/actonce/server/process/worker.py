"""The main loop of a worker process: one attempt after the other, until the replica ends it."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs the loop of a worker process
import faulthandler
import inspect
import io
import logging
import os
import pickle
import socket
import sys
import threading  # noqa: TID251 - a worker process has threads of its own
import traceback
from contextlib import suppress
from contextvars import copy_context
from dataclasses import replace
from typing import Any

from actonce.core.controls import guard_loggers
from actonce.core.errors import ConfigError, told
from actonce.core.hooks import Hook, current_hooks
from actonce.core.logs import add_log_context, log_scope, revive_loggers
from actonce.core.values.payloads import pack_payload
from actonce.engine.context import Context, SyncContext, set_current_context
from actonce.engine.handler.context_calls import Calls
from actonce.features.detector.attempt import handler_of, warn_once
from actonce.features.legacy.worker_names import keep_recorded_names
from actonce.features.steps.functions import inside
from actonce.model.agent import TaskSpec
from actonce.model.failures import is_hook
from actonce.model.run import Run
from actonce.server.process import messages, target
from actonce.server.process.backend import WorkerBackend
from actonce.server.process.errors import ErrorTable
from actonce.server.process.link import Link
from actonce.server.process.messages import HEADER, Begin, Ended
from actonce.server.tracing import continuing_trace


def serve(channel: int) -> None:
    """Run the attempts that the replica sends over this socket. Never returns."""
    guard_loggers()
    keep_recorded_names(Context.__module__)
    faulthandler.enable()  # a segmentation fault prints where it happened
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True)
    try:
        _Worker(socket.socket(fileno=channel)).serve()
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(1)  # Python would wait for the handler's threads


class _Worker:
    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel
        self._pid = os.getpid()
        self._sending = threading.RLock()
        self._runner = asyncio.Runner()
        self._loop = self._runner.get_loop()
        self._attempts: asyncio.Queue[Begin] = asyncio.Queue()
        self._link: Link | None = None

    def serve(self) -> None:
        threading.Thread(name="actonce-channel", target=self._read, daemon=True).start()
        while True:
            begin = self._runner.run(self._attempts.get())  # tasks that a handler left behind continue meanwhile
            try:
                spec, hooks = target.load(begin.target)  # outside the event loop, as any import
            except BaseException as error:
                self.send(_failure(ErrorTable(home="", is_worker=True), error, is_reusable=False))
                continue
            self._forward_logs(begin)
            revive_loggers()
            ended = self._runner.run(self._attempt(begin, spec, hooks), context=copy_context())
            for stream in (sys.stdout, sys.stderr):
                with suppress(OSError, ValueError):
                    stream.flush()
            self.send(ended)

    def send(self, message: messages.FromWorker) -> None:
        """Any thread."""
        if os.getpid() != self._pid:
            raise ConfigError("ctx does not work in a process that the handler has forked: return the value from there")
        data = messages.frame(message)
        with self._sending:
            self._channel.sendall(data)

    def _read(self) -> None:
        try:
            stream = self._channel.makefile("rb")
            while header := stream.read(HEADER.size):
                self._receive(pickle.loads(stream.read(*HEADER.unpack(header))))
        finally:
            os._exit(0)

    def _receive(self, message: messages.ToWorker) -> None:
        link = self._link
        if isinstance(message, Begin):
            self._loop.call_soon_threadsafe(self._attempts.put_nowait, message)
        elif link is None:
            return
        elif isinstance(message, messages.Unload):
            link.close()
        else:
            link.deliver(message)

    def _forward_logs(self, begin: Begin) -> None:
        """The replica's handlers take the place of those that the import has given to the root logger."""
        if not any(isinstance(handler, _Forwarder) for handler in logging.root.handlers):
            logging.root.handlers = [_Forwarder(self)]
        for name, level in begin.log_levels.items():
            logging.getLogger(name).setLevel(level)

    async def _attempt(self, begin: Begin, spec: TaskSpec, hooks: list[Hook]) -> Ended:
        home = str(getattr(spec.handler, "__module__", ""))
        link = self._link = Link(send=self.send, loop=asyncio.get_running_loop(), home=home, source=spec.source)
        log_scope.set(begin.log_scope)
        self.send(messages.Began())
        try:
            with continuing_trace(begin.trace):
                result = pack_payload("the result", await _call_handler(link, begin, spec, hooks), with_type_notes=True)
        except BaseException as error:
            link.close()
            return _failure(link.errors, error, is_reusable=link.is_idle)
        link.close()
        return Ended(result=result, is_reusable=link.is_idle)


async def _call_handler(link: Link, begin: Begin, spec: TaskSpec, hooks: list[Hook]) -> Any:
    spec = replace(spec, on_doubt=begin.on_doubt)  # a handler that is imported without its agent has no options
    run = Run(
        task=begin.task,
        spec=replace(spec, report=warn_once) if begin.is_watched else spec,
        payload=begin.payload,
        epoch=begin.epoch,
        attempt=begin.attempt,
        claimed_at=0.0,
        fence=begin.fence,
        turn=begin.turn,
        records_inputs=begin.records_inputs,
        may_leave_home=begin.may_leave_home,
        is_legacy=begin.is_legacy,
    )
    payload = run.read_payload(begin.payload, spec.payload_type)
    backend = WorkerBackend(link, run, packing=begin.packing)
    context = Context(backend)
    inside.set("")
    if is_hook(spec.kind) and (payload := await backend.ask(Calls.failure_of_hook)) is None:
        return None
    set_current_context(context)
    handler = handler_of(run)
    if hooks:
        run.hooks = run.make_hooks(hooks)
        run.hooks.payload = payload
        current_hooks.set(run.hooks)
        handler = run.hooks.wrap("attempt", spec.kind, handler, is_async=spec.is_async)
    if not spec.is_async:
        result = await link.in_thread(lambda: handler(SyncContext(context, link.from_thread), payload))
    else:
        link.lead()
        backend.coroutines.lead()
        value = handler(context, payload)
        result = await value if inspect.isawaitable(value) else value
        backend.coroutines.check_awaited()
    backend.memory._check_changes(result)
    return result


def _failure(errors: ErrorTable, error: BaseException, *, is_reusable: bool) -> Ended:
    first = frame = error.__traceback__
    while frame is not None:  # what called the handler says nothing to its author
        if frame.tb_frame.f_code.co_filename == __file__:
            first = frame.tb_next or first
        frame = frame.tb_next
    text = "".join(traceback.format_exception(type(error), error, first))
    sent = error if isinstance(error, Exception) else RuntimeError(f"the handler ended with {told(error)}")
    return Ended(error=errors.send(sent, traceback=text), causes=errors.causes(error), is_reusable=is_reusable)


class _Forwarder(logging.Handler):
    def __init__(self, worker: _Worker) -> None:
        super().__init__()
        self._worker = worker

    def emit(self, record: logging.LogRecord) -> None:
        try:
            add_log_context(record)
            found = {name: _plain(value) for name, value in vars(record).items()}
            found |= {"msg": record.getMessage(), "args": None, "exc_info": None}
            if record.exc_info and not record.exc_text:
                found["exc_text"] = logging.Formatter().formatException(record.exc_info)
            self._worker.send(messages.Logged(found))
        except ConfigError:  # in a fork
            print(self.format(record), file=sys.stderr)
        except Exception:
            self.handleError(record)


def _plain(value: object) -> object:
    return value if value is None or type(value) in (str, int, float, bool) else str(value)
