"""Signature checks, against the vectors that GitHub, Slack and Standard Webhooks publish."""

import pytest
from tests.runtime.core.signature_vectors import STRIPE_V1, VECTORS

from actonce import ConfigError
from actonce.core.auth.signatures import TOLERANCE_S, SignatureInvalid, Verifier

OTHER = "b3RoZXI"


def is_valid(scheme, secrets, headers, body, wall_s):
    try:
        Verifier.of(scheme, secrets).verify(headers, body, wall_s=wall_s)
    except SignatureInvalid:
        return False
    return True


@pytest.mark.parametrize("scheme", VECTORS)
def test_any_of_the_secrets_is_accepted_and_no_other(scheme):
    secret, *request = VECTORS[scheme]
    for secrets in (secret, f"{secret}\n".encode(), [OTHER, secret], [secret, OTHER]):
        assert is_valid(scheme, secrets, *request)
    assert not is_valid(scheme, OTHER, *request)
    assert secret not in repr(Verifier.of(scheme, secret))


@pytest.mark.parametrize("scheme", VECTORS)
def test_every_header_and_the_raw_body_count(scheme):
    secret, headers, body, wall_s = VECTORS[scheme]
    assert is_valid(scheme, secret, headers, body + b"\n", wall_s) == (scheme == "telegram")
    for name, value in headers.items():
        for changed in ("", "\xe9", "9" * 5000, value[:-1] + "x", value.swapcase() + "0"):
            assert not is_valid(scheme, secret, {**headers, name: changed}, body, wall_s)


@pytest.mark.parametrize("scheme", ["slack", "stripe", "standard"])
@pytest.mark.parametrize("sign", [1, -1])
def test_a_stale_or_future_timestamp_is_refused(scheme, sign):
    *request, wall_s = VECTORS[scheme]
    assert is_valid(scheme, *request, wall_s + sign * TOLERANCE_S)
    assert not is_valid(scheme, *request, wall_s + sign * (TOLERANCE_S + 1))


def test_stripes_test_scheme_does_not_count():
    secret, _, body, wall_s = VECTORS["stripe"]
    assert not is_valid("stripe", secret, {"stripe-signature": f"t={wall_s},v0={STRIPE_V1}"}, body, wall_s)


def test_svix_headers_are_standard_webhooks():
    secret, headers, body, wall_s = VECTORS["standard"]
    renamed = {name.replace("webhook", "svix"): value for name, value in headers.items()}
    assert is_valid("standard", secret, renamed, body, wall_s)


@pytest.mark.parametrize(
    ("scheme", "secrets"),
    [("gitlab", "x"), ("github", None), ("github", ""), ("github", []), ("slack", ["x", None]), ("standard", "whsec_")],
)
def test_a_secret_that_anybody_could_sign_with_is_refused(scheme, secrets):
    with pytest.raises(ConfigError):
        Verifier.of(scheme, secrets)
