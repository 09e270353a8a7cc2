"""Small programs for what the guide and the docstrings say about turns and reminders."""

from actonce import Agent, Context, FileSink

agent = Agent("shop")


@agent.task("cart", conversation=lambda order: order["customer"], conversation_idle="30d")
async def cart(ctx: Context, order: dict) -> list[str]:
    items = ctx.conversation.list("items")
    items.append(order["item"])
    return list(items)


def test_each_customer_has_a_cart(run_agent):
    bot = run_agent(agent)
    assert bot.submit("cart", {"customer": "ada", "item": "tea"}).result() == ["tea"]
    assert bot.submit("cart", {"customer": "bob", "item": "jam"}).result() == ["jam"]
    gift = bot.submit("cart", {"customer": "bob", "item": "cake"}, conversation="ada")
    assert gift.result() == ["tea", "cake"]


agent.sink("chat", FileSink("chat.jsonl"))


@agent.task("order", conversation=lambda message: message["chat"])
async def order(ctx: Context, message: dict) -> str:
    ctx.conversation.list("history").append(message["text"])
    await ctx.post("chat", {"chat": message["chat"], "text": "Shall I order it?"})
    reply = await ctx.next_message(timeout="2d")  # or raises WaitTimeout
    return "ordered" if reply["text"] == "yes" else "not ordered"


def test_the_reply_goes_to_the_turn_that_asked(run_agent):
    bot = run_agent(agent)
    question = bot.submit("order", {"chat": "ada", "text": "a lamp"})
    reply = bot.submit("order", {"chat": "ada", "text": "yes"})
    assert question.result() == "ordered"
    assert reply.result() is None  # its own handler did not run


@agent.task("nudge")
async def nudge(ctx: Context, text: str) -> None:
    ctx.conversation.list("history").append(text)
    await ctx.post("chat", {"chat": ctx.conversation.key, "text": text})


@agent.task("offer", conversation=lambda message: message["chat"])
async def offer(ctx: Context, message: dict) -> str:
    ctx.conversation.list("history").append(message["text"])
    await ctx.schedule("nudge", "nudge", "Still there?", every="1h")
    reply = await ctx.next_message(timeout="2d")
    await ctx.unschedule("nudge")
    return reply["text"]


def test_a_reminder_passes_a_waiting_turn(run_agent):
    bot = run_agent(agent)
    bot.submit("offer", {"chat": "ada", "text": "a lamp"})
    bot.skip("90m")
    assert bot.posts("chat") == [{"chat": "ada", "text": "Still there?"}]
    bot.submit("offer", {"chat": "ada", "text": "yes"})
    assert bot.memory("history", conversation=("offer", "ada")) == ["Still there?", "a lamp"]


@agent.task("expire")
async def expire(ctx: Context, payload: None) -> None:
    ctx.conversation.reserve("cart")  # stops here while a waiting turn has used the cart
    await ctx.post("chat", f"Your cart had {len(ctx.conversation.get('cart', []))} items.")
    ctx.conversation["cart"] = []


@agent.task("checkout", conversation=lambda message: message["chat"])
async def checkout(ctx: Context, message: dict) -> None:
    items = ctx.conversation.get("cart", [])
    await ctx.schedule("expire", "expire", every="1h")
    reply = await ctx.next_message(timeout="2d")
    ctx.conversation["cart"] = [*items, reply["text"]]


def test_a_reminder_that_reserves_runs_after_the_turn(run_agent):
    bot = run_agent(agent)
    bot.submit("checkout", {"chat": "ada", "text": "hello"})
    bot.skip("90m")
    assert bot.posts("chat") == []
    bot.submit("checkout", {"chat": "ada", "text": "tea"})
    assert bot.posts("chat") == ["Your cart had 1 items."]
