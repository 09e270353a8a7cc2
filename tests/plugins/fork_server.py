"""Imports what `actonce run` imports, then forks a process for each request of `forks.py`.

    python [OPTION...] fork_server.py SOCKET [MODULE...]

It imports nothing of the tests, so a forked process of that command has the libraries of a cold one.
"""

import ctypes
import gc
import importlib
import io
import json
import os
import runpy
import signal
import socket
import sys
import types

MESSAGE_BYTES = 1 << 20
PR_SET_PDEATHSIG = 1


def import_run_command():
    import click

    from actonce.cli.main import commands

    commands.get_command(click.Context(commands), "run")


def serve(connection):
    """Returns only in a forked process, with its request and its files."""
    connection.send(json.dumps(sorted({name.partition(".")[0] for name in sys.modules})).encode())
    while True:
        message, files, _, _ = socket.recv_fds(connection, MESSAGE_BYTES, 4)
        if not message:
            os._exit(0)
        if fork_orphan():
            return json.loads(message), files
        for file in files:
            os.close(file)


def fork_orphan():
    """Fork twice. Returns true in the grandchild, once its parent has ended and the test's process has adopted it."""
    adopted, adopting = os.pipe()
    if parent := os.fork():
        os.waitpid(parent, 0)
        os.close(adopting)
    else:
        os.close(adopting)
        if os.fork():
            os._exit(0)
        os.read(adopted, 1)
    os.close(adopted)
    return not parent


def take_over(request, files):
    """Do what happens between fork and exec, then report the process id."""
    *streams, reply = files
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL))
    if os.getppid() != request["parent"]:
        os._exit(1)
    if request["new_session"]:
        os.setsid()
    os.chdir(request["folder"])
    os.environ.update(request["variables"])
    for number, file in enumerate(streams):
        os.dup2(file, number)
        os.close(file)
    sys.stdin = sys.__stdin__ = reopen(sys.stdin)
    sys.stdout = sys.__stdout__ = reopen(sys.stdout)
    sys.stderr = sys.__stderr__ = reopen(sys.stderr)
    os.write(reply, str(os.getpid()).encode())
    os.close(reply)


def reopen(stream):
    """A standard stream as Python opens it at its start, when the kind of file decides how it is buffered."""
    number = stream.fileno()
    is_unbuffered = stream.write_through
    binary = open(number, f"{stream.mode}b", 0 if is_unbuffered and number else -1, closefd=False)  # noqa: SIM115
    getattr(binary, "raw", binary).name = stream.name
    by_line = not is_unbuffered and (binary.isatty() or number == 2)
    text = io.TextIOWrapper(binary, stream.encoding, stream.errors, "\n", by_line, is_unbuffered)
    text.mode = stream.mode
    return text


def run(option, program, *arguments):
    """As `python -m MODULE` or `python -c CODE`."""
    sys.argv = [option, *arguments]
    if not sys.flags.safe_path:
        sys.path.insert(0, os.getcwd() if option == "-m" else "")
    if option == "-m":
        runpy.run_module(program, run_name="__main__", alter_sys=True)
    else:
        module = sys.modules["__main__"] = types.ModuleType("__main__")
        exec(compile(program, "<string>", "exec"), vars(module))


def main():
    if not sys.flags.safe_path:
        del sys.path[0]
    gc.disable()
    import_run_command()
    for module in sys.argv[2:]:
        importlib.import_module(module)
    gc.freeze()  # as the command does after its imports
    gc.enable()
    with socket.socket(fileno=int(sys.argv[1])) as connection:
        request, files = serve(connection)
    take_over(request, files)
    run(*request["arguments"])


if __name__ == "__main__":
    main()
