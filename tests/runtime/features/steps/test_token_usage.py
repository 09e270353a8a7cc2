"""Token usage by model, in `explain` and in the metrics."""

from types import SimpleNamespace

import pytest
from tests.runtime.features.steps.counting_agent import agent
from tests.runtime.features.steps.diagnosing import WAIT_S, started

from actonce.cli.explain import _story_page
from actonce.features.chats.usage import noted_usage
from actonce.features.steps.token_counts import read_counts
from actonce.features.telemetry.meters import MODELS_MAX
from actonce_crdt import Note, note_fields, pack_value

pytestmark = pytest.mark.anyio

CHAT = {"prompt_tokens": 100, "completion_tokens": 20}
NEWER = {"input_tokens": 100, "output_tokens": 20}
FORMS = {
    "OpenAI's chat": CHAT | {"prompt_tokens_details": {"cached_tokens": 60}},
    "OpenAI's responses": NEWER | {"input_tokens_details": SimpleNamespace(cached_tokens=60)},
    "DeepSeek": CHAT | {"prompt_cache_hit_tokens": 60},
    "reasoning only in the total": CHAT | {"completion_tokens": 5, "total_tokens": 120, "cached_tokens": 60},
    "Anthropic": NEWER | {"input_tokens": 10, "cache_read_input_tokens": 60, "cache_creation_input_tokens": 30},
    "Anthropic behind a gateway": CHAT | {"cache_read_input_tokens": 60, "cache_creation_input_tokens": 30},
    "PydanticAI": NEWER | {"cache_read_tokens": 60, "cache_write_tokens": 30},
    "PydanticAI with reasoning inside": NEWER | {"cache_read_tokens": 60, "details": {"reasoning_tokens": 15}},
    "PydanticAI only thinks": {"input_tokens": 100, "cache_read_tokens": 60, "details": {"reasoning_tokens": 20}},
    "LangChain": NEWER | {"total_tokens": 120, "input_token_details": {"cache_read": 60}},
}


@pytest.mark.parametrize("form", FORMS)
def test_the_figures_mean_the_same_for_all_providers(form):
    assert read_counts(FORMS[form]) == read_counts(SimpleNamespace(**FORMS[form])) == (100, 60, 20)


@pytest.mark.parametrize("value", [None, "many", -1, True, 2**64, float("nan"), [1]])
def test_what_is_no_count_is_ignored(value):
    assert read_counts(value) == read_counts(dict.fromkeys([*CHAT, "prompt_tokens_details", "cached_tokens"], value))
    assert read_counts(value) == (0, 0, 0)


def test_a_note_of_an_earlier_release_counts_and_a_faulty_one_is_skipped():
    name, before = note_fields(Note.CALL_ENDED, "model", "")
    contents = ["faulty", [0, 0.0, NEWER, "", "", False]]
    notes = [SimpleNamespace(name=name, before=before, result=pack_value(content)) for content in contents]
    assert list(noted_usage(notes)) == [("", (100, 0, 20))]


async def run(folder, kind, models, *, record_inputs=False):
    async with started(folder, agent, record_inputs=record_inputs) as (replica, http):
        await (await replica.submit(kind, models, key="1")).result(WAIT_S)
        facts = (await http.get(f"/explain/{kind}/1", params={"plain": "1"})).json()
        metrics = (await http.get("/metrics")).text.splitlines()
    return facts, [line for line in metrics if line.startswith("actonce_model_tokens_total")]


@pytest.mark.parametrize("record_inputs", [False, True])
@pytest.mark.parametrize("kind", ["thread", pytest.param("process", marks=pytest.mark.slow)])
async def test_a_job_counts_each_call_once(tmp_path, kind, record_inputs):
    facts, metrics = await run(tmp_path, kind, ["large", "small", "large"], record_inputs=record_inputs)
    assert facts["usage"] == [
        {"model": "large", "input_tokens": 2400, "cached_tokens": 2000, "output_tokens": 68},
        {"model": "small", "input_tokens": 1200, "cached_tokens": 1000, "output_tokens": 34},
    ]
    assert "tokens   large: 2,400 input (2,000 cached), 68 output" in _story_page(facts)
    assert f'actonce_model_tokens_total{{kind="{kind}",model="large",type="input"}} 2400' in metrics


async def test_names_from_users_cannot_flood_the_metrics_or_steer_a_terminal(tmp_path):
    models = ['"\n\x1b[31m', "x" * 5000, *map(str, range(MODELS_MAX))]
    facts, metrics = await run(tmp_path, "thread", models)
    assert len(facts["usage"]) == len(models)
    assert all(row["model"].isprintable() and len(row["model"]) <= 200 for row in facts["usage"])
    assert len(metrics) == 3 * (MODELS_MAX + 1)
    assert 'actonce_model_tokens_total{kind="thread",model="(other)",type="output"} 68' in metrics
