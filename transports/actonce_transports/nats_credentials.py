"""Credentials files of NATS: a `.creds` file with a user's JWT and NKey seed, or a seed alone."""

import re
from typing import Any

from nats.aio.client import RawCredentials

from .files import read_file

__all__ = ["read_credentials"]

JWT = re.compile(r"BEGIN NATS USER JWT-+\s+([\w.=-]+)", re.ASCII)
USER_SEED = re.compile(r"\bSU[A-D][A-Z2-7]{55}\b")


def read_credentials(file: str) -> dict[str, Any]:
    """The client's options for this file. The client's own reader never returns from a file without a JWT.

    Raises:
        OSError: it cannot be read, or holds no seed. The message repeats neither its name nor its content, because
            the content may have been given in place of the name.
    """
    try:
        text = read_file(file).decode("ascii", "replace")
    except OSError as error:
        raise OSError(f"the credentials file cannot be read: {error.strerror}") from None
    seed = USER_SEED.search(text)
    if seed is None:
        raise OSError("the credentials file holds no NKey seed of a user")
    jwt = JWT.search(text)
    if jwt is None:
        return {"nkeys_seed_str": seed[0]}
    return {"user_credentials": RawCredentials(f"BEGIN NATS USER JWT\n{jwt[1]}\nBEGIN USER NKEY SEED\n{seed[0]}\n")}
