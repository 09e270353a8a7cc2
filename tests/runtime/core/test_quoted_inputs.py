"""What a user has written stays out of the log when it fails a validation, since no erasure reaches a log."""

import logging
from datetime import date
from enum import Enum
from typing import Annotated, Literal

import httpx
import msgspec
import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import JsonLogFormatter, Replica, TaskFailed
from actonce.core.errors import told
from actonce.core.quoted_inputs import mask_quoted_inputs

TEXT = "I have measles"


class Size(Enum):
    SMALL = "small"


class Order(msgspec.Struct, forbid_unknown_fields=True):
    size: Size


def as_number(text):
    return require("pydantic").TypeAdapter(dict[str, int]).validate_python({"age": text})


def as_member_of_union(text):
    pydantic = require("pydantic")
    members = [pydantic.create_model(name, kind=(Literal[name], ...)) for name in ("tea", "cake")]
    union = Annotated[members[0] | members[1], pydantic.Field(discriminator="kind")]
    return pydantic.TypeAdapter(union).validate_python({"kind": text})


def as_order(text):
    return msgspec.convert({"size": text}, Order)


def as_field(text):
    return msgspec.convert({text.replace("\n", " "): 1}, Order)


@pytest.mark.parametrize("text", [TEXT, f"a', input_type=str]\n{TEXT}", f"it's: {TEXT}"])
@pytest.mark.parametrize(
    ("validate", "kept"),
    [
        (as_number, "age\n  Input should be a valid integer"),
        (as_member_of_union, "expected tags: 'tea', 'cake'"),
        (as_order, "Invalid enum value *** - at `$.size`"),
        (as_field, "unknown field ***"),
        (Size, "*** is not a valid Size"),
        (int, "int() with base 10: ***"),
        (float, "float: ***"),
        (date.fromisoformat, "isoformat string: ***"),
    ],
)
def test_the_input_goes_and_the_reason_stays(validate, kept, text):
    with pytest.raises(ValueError, match="measles") as raised:
        validate(text)
    masked = mask_quoted_inputs(told(raised.value))
    assert "measles" not in masked
    assert kept in masked


@pytest.mark.anyio
@pytest.mark.parametrize("formatter", [logging.Formatter(), JsonLogFormatter()], ids=["text", "json"])
async def test_only_the_stored_error_has_the_input(tmp_path, caplog, monkeypatch, formatter):
    agent = new_agent("shop")
    agent.chat("order", payload=lambda chat, text: {"size": text})

    @agent.task("order")
    async def order(ctx, payload: Order):
        return "Ordered."

    @agent.task("age", retries=0)
    async def age(ctx, text):
        await ctx.step("read", as_number, text)

    monkeypatch.setattr(caplog.handler, "formatter", formatter)  # later tests get the same handler
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        with pytest.raises(TaskFailed, match=TEXT):
            await (await replica.submit("age", TEXT)).result(60)
        async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False) as http:
            assert (await http.post("/chat/order/ada", json={"text": TEXT})).status_code == 400

    assert "input_value=***" in caplog.text
    assert "invalid enum value ***" in caplog.text
    assert TEXT not in caplog.text
