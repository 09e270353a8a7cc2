"""Recording an exception as data, and rebuilding it."""

import dataclasses
import errno
import gc
import json
import sys
from datetime import date
from decimal import Decimal
from http import HTTPStatus
from typing import Annotated

import httpx
import pydantic
import pytest
from pydantic_core import PydanticCustomError
from tests.runtime.features.steps.scripted import Sealed

from actonce import EffectInDoubt, StepTimeout
from actonce.features.steps.errors import ERROR_BYTES_MAX, pack_error, rebuild_error
from actonce_crdt import pack_value, unpack_value


class StatusError(Exception):
    """Shaped like the errors of model SDKs: keyword-only arguments, and a response."""

    def __init__(self, message, *, response, body):
        super().__init__(message)
        self.response = response
        self.status_code = response.status_code
        self.body = body


@dataclasses.dataclass(frozen=True)
class Frozen(Exception):
    code: int


class Slotted(Exception):
    __slots__ = ("code",)

    def __new__(cls, code):
        return super().__new__(cls)

    def __init__(self, code):
        self.code = code


class HoldsAClient(Exception):
    def __init__(self):
        self.client = object()

    def __str__(self):
        return f"the {type(self.client).__name__} failed"


def replayed(error):
    return rebuild_error(pack_error(error), __name__)


@pytest.mark.parametrize(
    "error",
    [
        ValueError("no", 3),
        KeyError(("a", 1)),
        FileNotFoundError(errno.ENOENT, "No such file", "notes.txt"),
        ConnectionResetError("reset"),
        json.JSONDecodeError("Expecting value", "{x", 1),
        UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid start byte"),
        StepTimeout("late"),
        EffectInDoubt("unknown", "pay/1/charge#0"),
        Frozen(7),
        Slotted(7),
    ],
    ids=lambda error: type(error).__name__,
)
def test_class_message_and_attributes_are_equal(error):
    rebuilt = replayed(error)
    assert (rebuilt.is_catchable, rebuilt.is_complete) == (True, True)
    assert (type(rebuilt.error), str(rebuilt.error), rebuilt.error.args) == (type(error), str(error), error.args)
    assert vars(rebuilt.error) == vars(error)
    for name in ("errno", "filename", "code", "start"):
        assert getattr(rebuilt.error, name, None) == getattr(error, name, None)


def test_a_response_is_kept_without_credentials():
    request = httpx.Request("POST", "https://me:secret@api.example/chat?key=secret", headers={"x-key": "secret"})
    headers = {"retry-after": "7", "set-cookie": "secret"}
    response = httpx.Response(429, headers=headers, json={"error": "slow down"}, request=request)
    error = StatusError("rate limit", response=response, body={"code": "rate"})
    assert b"secret" not in pack_error(error)
    again = replayed(error).error
    assert (type(again), again.status_code, again.body) == (StatusError, 429, {"code": "rate"})
    assert (again.response.headers["retry-after"], again.response.json()) == ("7", {"error": "slow down"})
    assert again.response.request.url == "https://api.example/chat"


def test_groups_and_causes():
    member = ValueError("outer")
    member.__cause__ = KeyError("inner")
    again = replayed(ExceptionGroup("several", [member, OSError("other")])).error
    assert (type(again), again.message) == (ExceptionGroup, "several")
    assert [type(one) for one in again.exceptions] == [ValueError, OSError]
    assert type(again.exceptions[0].__cause__) is KeyError


def test_an_attribute_that_is_not_data_is_left_out_and_the_message_stays():
    rebuilt = replayed(HoldsAClient())
    assert isinstance(rebuilt.error, HoldsAClient)
    assert (str(rebuilt.error), rebuilt.is_catchable, rebuilt.is_complete) == ("the object failed", True, False)


def test_a_class_that_is_not_loaded_is_not_imported():
    record = unpack_value(pack_error(ValueError("no")))
    record["classes"].insert(0, ["tabnanny", "NannyNag"])
    rebuilt = rebuild_error(pack_value(record), __name__)
    assert "tabnanny" not in sys.modules
    assert (type(rebuilt.error).__name__, isinstance(rebuilt.error, ValueError)) == ("NannyNag", True)


def test_a_name_that_is_no_exception_class_is_not_called():
    record = unpack_value(pack_error(ValueError("no")))
    record["classes"].insert(0, ["builtins", "print"])
    assert isinstance(rebuild_error(pack_value(record), __name__).error, ValueError)


def test_a_class_that_a_function_defines_anew_catches_it():
    def define():
        class Local(Exception):
            pass

        return Local

    gc.collect()
    first = define()
    packed = pack_error(first("no"))
    second = define()
    assert isinstance(rebuild_error(packed, __name__).error, second)


@pytest.mark.parametrize("value", ["x", 0, 1, 2])
def test_a_validation_error_of_pydantic(value):
    def check(number):
        if number == 1:
            raise ValueError("not {one}")
        raise PydanticCustomError("two", "not two")

    class Order(pydantic.BaseModel):
        count: Annotated[int, pydantic.Field(gt=0), pydantic.AfterValidator(check)]

    with pytest.raises(pydantic.ValidationError) as caught:
        Order(count=value)
    again = replayed(caught.value).error
    assert (type(again), str(again)) == (pydantic.ValidationError, str(caught.value))
    assert again.errors(include_context=False) == caught.value.errors(include_context=False)


def test_a_class_that_needs_its_constructor_is_reported():
    rebuilt = replayed(Sealed())
    assert not rebuilt.is_catchable
    assert (isinstance(rebuilt.error, ValueError), str(rebuilt.error)) == (True, "the object failed")


def test_large_and_circular_errors_are_bounded():
    error = ValueError("x" * 1_000_000)
    error.code = 5
    error.loop = [error]
    assert len(pack_error(error)) <= ERROR_BYTES_MAX
    again = replayed(error).error
    assert (type(again), again.code, str(again)[:3]) == (ValueError, 5, "xxx")


class Busy(Exception):
    pass


class HttpFailure(Exception):
    pass


class HttpBusy(HttpFailure, Busy):
    """Takes the name of a base, as PydanticAI's errors with an HTTP status do."""

    __qualname__ = "Busy"


def test_a_class_with_the_name_of_its_base_keeps_its_other_bases():
    rebuilt = rebuild_error(pack_error(HttpBusy("try later")), __name__)
    assert isinstance(rebuilt.error, HttpFailure)
    assert isinstance(rebuilt.error, Busy)
    assert rebuilt.is_catchable


@dataclasses.dataclass
class Account:
    name: str
    api_key: str = "secret"


def test_an_object_with_credentials_is_left_out_and_one_without_keeps_its_type():
    error = ValueError("no", Frozen(1))
    error.account = Account("ada")
    error.limits = {"left": [Decimal("1.50"), HTTPStatus.OK, {date(2030, 1, 7)}]}
    assert b"secret" not in pack_error(error)
    rebuilt = replayed(error)
    assert (repr(vars(rebuilt.error)), rebuilt.is_complete) == (repr({"limits": error.limits}), False)


def test_an_attribute_that_release_0_9_0_has_stored_in_two_forms_comes_back_in_the_exact_one():
    record = {
        "classes": [["builtins", "ValueError"], ["builtins", "Exception"]],
        "text": "x",
        "attributes": {"status": 200, "args": ["tuple", ["x"]]},
        "complete": True,
        "exact": {"status": ["enum", "http:HTTPStatus", 200]},
    }
    assert rebuild_error(pack_value(record), __name__).error.status is HTTPStatus.OK
