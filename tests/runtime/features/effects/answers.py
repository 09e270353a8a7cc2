"""Answers an effect that is in doubt."""

from typing import Any

from tests.runtime.features.effects.attempts import EFFECT
from tests.runtime.harness import Lab

from actonce_crdt import pack_value

TASK = "post/k"


def answer(lab: Lab, name: str, what: str, key: str = EFFECT) -> list[str]:
    words: list[str] = []
    is_awaited = lab.engine(name).doubts.of(key.rpartition("/")[0])
    result = pack_value("by hand") if what == "posted" and is_awaited else None
    lab.engine(name).doubts.resolve(key, what, words.append, result)
    return words


async def over(lab: Lab, task: str = TASK) -> Any:
    await lab.sure(lambda: all(lab.state(task, engine.me.name).done is not None for engine in lab.live()))
    done = lab.state(task).done
    assert done is not None
    return done.ok
