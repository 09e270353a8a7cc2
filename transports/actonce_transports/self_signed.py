"""The certificate of a replica that was given none. Its key lives as long as the process, and only in its memory."""

import contextlib
import os
import ssl
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from .errors import TlsInvalid

__all__ = ["load_self_signed"]

NAME = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Actonce replica")])
VALID_FROM = datetime(2000, 1, 1, tzinfo=UTC)
VALID_UNTIL = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""No expiry (RFC 5280, section 4.1.2.5): the secret vouches for the certificate, whatever the clocks say."""


def load_self_signed(context: ssl.SSLContext) -> bytes:
    """Give the context a new key and certificate. Returns the certificate in DER. Raises TlsInvalid."""
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = x509.CertificateBuilder(
        issuer_name=NAME,
        subject_name=NAME,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=VALID_FROM,
        not_valid_after=VALID_UNTIL,
    ).sign(key, hashes.SHA256())
    # The ssl module reads keys only from files.
    password = os.urandom(32).hex().encode()  # noqa: TID251 - a real secret
    encrypted_key = key.private_bytes(
        encoding=serialization.Encoding.PEM,
        format=serialization.PrivateFormat.PKCS8,
        encryption_algorithm=serialization.BestAvailableEncryption(password),
    )
    try:
        with _as_file(certificate.public_bytes(serialization.Encoding.PEM) + encrypted_key) as path:
            context.load_cert_chain(path, password=password)
    except OSError as error:
        raise TlsInvalid(f"cannot make a certificate: {error}; set TMPDIR, or give --tls-cert") from None
    return certificate.public_bytes(serialization.Encoding.DER)


@contextlib.contextmanager
def _as_file(content: bytes) -> Iterator[str]:
    """A path with this content. In memory where the system can, because a container may have no writable folder."""
    memory_file = getattr(os, "memfd_create", None)
    if memory_file is not None and os.access("/proc/self/fd", os.X_OK):
        with os.fdopen(memory_file("certificate"), "wb", buffering=0) as anonymous:
            anonymous.write(content)
            yield f"/proc/self/fd/{anonymous.fileno()}"
    else:
        with tempfile.NamedTemporaryFile(buffering=0) as named:
            named.write(content)
            yield named.name
