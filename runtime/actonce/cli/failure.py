"""How a command fails: one message on stderr, exit status 1, no traceback."""

from __future__ import annotations

import errno
from typing import IO, Any

import click

from actonce.cli.stopping import INTERRUPTED
from actonce.core.errors import ActonceError

FULL = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)
"""Error numbers of a write to a full or broken disk."""

RELEASE_CHECK = "actonce.release_check"
"""In click's `Context.meta`: a function that raises `Failure` if the replica which was asked is too old."""


class Failure(click.ClickException):
    """An error message for the user."""

    exit_code = 1

    def show(self, file: IO[Any] | None = None) -> None:
        """On stderr, as `actonce: sentence`."""
        click.echo(f"actonce: {self.format_message()}", file=file, err=file is None)


class Commands(click.Group):
    """A group that turns an `ActonceError` into a `Failure`."""

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command and translate its errors."""
        try:
            return super().invoke(ctx)
        except ActonceError as error:
            raise Failure(str(error)) from error
        except KeyError:  # as when a replica's answer lacks a field
            if (check_release := ctx.meta.get(RELEASE_CHECK)) is not None:
                check_release()
            raise
        except KeyboardInterrupt:  # not click's "Aborted!" with status 1, which means failure
            raise SystemExit(INTERRUPTED) from None
        except OSError as error:
            if error.filename is not None or error.errno not in FULL:
                raise
            raise Failure(f"the output cannot be written: {error.strerror}") from error
