"""Small programs for what the guide and the docstrings say about retries, failure hooks and stored errors."""

from actonce import Agent, Context, Failure, FileSink, NonRetryable, Step, mask_url_keys

agent = Agent("flaky")


@agent.task("fetch", retries=5, timeout="30s")
async def fetch(ctx: Context, page: str) -> str:
    if ctx.attempt == 1:
        raise ConnectionError("the service is down")
    return f"fetched {page} in attempt {ctx.attempt}"


def test_a_failed_attempt_is_retried(run_agent):
    assert run_agent(agent).submit("fetch", "news").result() == "fetched news in attempt 2"


provider = {}


async def complete(prompt: str) -> str:
    if not provider["is_up"]:
        raise ConnectionError("the provider is down")
    return f"[{prompt}]"


@agent.task("reply", retry_for="2h")
async def reply(ctx: Context, prompt: str) -> str:
    return await ctx.step("model", complete, prompt)


def test_the_answer_follows_the_outage(run_agent):
    provider["is_up"] = False
    bot = run_agent(agent)
    task = bot.submit("reply", "hello")
    bot.skip("1h")
    provider["is_up"] = True
    assert task.result(within="2m") == "[hello]"


outages = []


async def ask_model(prompt: str) -> str:
    if outages:
        raise outages.pop()
    return f"[{prompt}]"


@agent.task("ask")
async def ask(ctx: Context, prompt: str) -> str:
    model = Step("model", retries=3, timeout="30s", retry_on=(ConnectionError, TimeoutError))
    text = await ctx.step(model, ask_model, prompt)
    return f"{text} in attempt {ctx.attempt}"


def test_only_the_step_is_retried(run_agent):
    outages[:] = [ConnectionError("reset"), TimeoutError("too slow")]
    assert run_agent(agent).submit("ask", "hello").result() == "[hello] in attempt 1"


@agent.task("balance")
async def balance(ctx: Context, account: str) -> int:
    if account != "ada":
        raise NonRetryable(f"no such account: {account}")
    return 40


def test_an_unknown_account_fails_without_a_retry(run_agent, caplog):
    assert run_agent(agent).submit("balance", "bob").state == "failed"
    assert "failed for good, at attempt 1:" in caplog.text


@agent.task("trip")
async def trip(ctx: Context, city: str) -> None:
    await ctx.post("bookings", {"book": f"hotel in {city}"})
    raise NonRetryable("no flight")


@agent.on_failure("trip")
async def undo(ctx: Context, failure: Failure) -> None:
    for effect in reversed(failure.effects):
        await ctx.post("bookings", {"cancel": effect.body["book"]})


agent.sink("bookings", FileSink("bookings.jsonl"))


def test_the_hotel_is_cancelled(run_agent):
    bot = run_agent(agent)
    bot.submit("trip", "Bern")
    assert bot.posts("bookings") == [{"book": "hotel in Bern"}, {"cancel": "hotel in Bern"}]


def test_a_key_in_a_url_is_masked():
    error = "401 for https://api.example/search?page=2&api_key=abc123"
    assert mask_url_keys(error) == "401 for https://api.example/search?page=2&api_key=***"


def test_the_retries_of_a_step_and_its_task_multiply(run_agent):
    calls = []
    other = Agent("down")

    async def call():
        calls.append(None)
        raise ConnectionError("down")

    @other.task("ask", retries=3)
    async def ask(ctx, payload):
        await ctx.step(Step("model", retries=3), call)

    assert run_agent(other).submit("ask").state == "failed"
    assert len(calls) == 16
