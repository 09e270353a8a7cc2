"""A certificate authority for tests."""

import ipaddress
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from actonce_transports import Tls

PEM = serialization.Encoding.PEM


class Authority:
    """Its certificate is in the file `ca`."""

    def __init__(self, folder, name="authority"):
        self.folder = folder
        self.name = name
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.ca = folder / f"{name}.crt"
        usage = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
        self.ca.write_bytes(self._sign(name, self.key, x509.BasicConstraints(ca=True, path_length=0), usage))

    def issue(self, name, *, host="127.0.0.1", mutual=False, password=None):
        """The options for a new certificate, in files named after `name`."""
        key = ec.generate_private_key(ec.SECP256R1())
        cert_file = self.folder / f"{name}.crt"
        key_file = self.folder / f"{name}.key"
        names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(host))])
        encryption = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
        cert_file.write_bytes(self._sign(name, key, names))
        key_file.write_bytes(key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, encryption))
        return Tls(cert=cert_file, key=key_file, ca=self.ca if mutual else None)

    def _sign(self, name, key, *extensions):
        now = datetime.now(UTC)
        builder = x509.CertificateBuilder(
            issuer_name=_name(self.name),
            subject_name=_name(name),
            public_key=key.public_key(),
            serial_number=x509.random_serial_number(),
            not_valid_before=now - timedelta(days=1),
            not_valid_after=now + timedelta(days=1),
        )
        for extension in extensions:
            builder = builder.add_extension(extension, critical=not isinstance(extension, x509.SubjectAlternativeName))
        # The default TLS context demands both key identifiers.
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        builder = builder.add_extension(issuer, critical=False)
        return builder.sign(self.key, hashes.SHA256()).public_bytes(PEM)


def _name(text):
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, text)])
