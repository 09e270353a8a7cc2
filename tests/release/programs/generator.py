"""Seeded handlers as source text, so that each operation has a line of its own, as in a user's file.

They call the functions of `runner.py`. Each has one place at which it may fail, and one at which it may be handed over.
"""

import random

EVERY_RELEASE = (
    'await ctx.post("room", [ctx.task, "NAME", seen[-1]])',
    'await ctx.post("room", [ctx.task, "working"])',
    'with varying(ctx):\n    await ctx.post("room", [ctx.task, filler(ctx)])',
    'seen.append(await ctx.post("room", [ctx.task, "NAME"], key=f"NAME-{len(seen)}"))',
    'seen.append(await ctx.step("NAME", think, ctx.task, seen[-1]))',
    'seen.append(await ctx.step("model", think, ctx.task, "again"))',
    'with varying(ctx):\n    seen.append(await ctx.step("model", think, ctx.task, clock()))',
    'seen += await asyncio.gather(*(ctx.step(f"NAME-{n}", think, ctx.task, n, n / 100) for n in (2, 0, 1)))',
    'try:\n    await ctx.step("NAME", refuse)\nexcept LookupError:\n    await ctx.post("room", [ctx.task, "sorry"])',
    'if await ctx.step("NAME", len, seen) % 2:\n    await ctx.post("room", [ctx.task, "odd"])',
    'children.append(await ctx.spawn("child", seen[-1]))',
    'seen += await ctx.gather(await ctx.spawn("child", "NAME"))',
    'try:\n    await ctx.gather(await ctx.spawn("child", None))\nexcept actonce.TaskFailed:\n    seen.append("failed")',
)
FROM_0_2 = (
    "await ctx.sleep(SLEEP_S)",
    'with varying(ctx):\n    await ctx.post("room", [ctx.task, filler(ctx)])\nawait ctx.sleep(SLEEP_S)',
    'try:\n    await ctx.wait_for("never", timeout=SLEEP_S)\nexcept actonce.WaitTimeout:\n    seen.append("silence")',
    'seen.append(await ctx.effect("NAME", pay, ctx.task, seen[-1]))',
    'with varying(ctx):\n    seen.append(await ctx.effect("page", pay, ctx.task, clock()))',
    'seen += await asyncio.gather(*(ctx.step("search", think, ctx.task, n, n / 100) for n in (2, 0, 1)))',
    'seen.append((await ctx.step("NAME", book, len(seen))).day.year)',
    'seen.append(str((await ctx.step("NAME", quote, len(seen))).price * 2))',
)
ONLY_0_2 = ('seen.append((await ctx.step("NAME", move, len(seen))).day.year)',)
"""Release 0.3.0 fails on it even without an interruption."""
FROM_0_3 = ('if ctx.patched("NAME"):\n    await ctx.post("room", [ctx.task, "patched"])',)
FROM_0_4 = (
    'await ctx.step("NAME", list.append, seen, "added")',
    'seen += await ctx.gather(await ctx.spawn("child", "NAME"), timeout="1h")',
)
STATEMENTS = {
    "0.1.0": EVERY_RELEASE,
    "0.2.0": EVERY_RELEASE + FROM_0_2 + ONLY_0_2,
    "0.3.0": EVERY_RELEASE + FROM_0_2 + FROM_0_3,
    "0.4.0": EVERY_RELEASE + FROM_0_2 + FROM_0_3 + FROM_0_4,
    "0.5.0": EVERY_RELEASE + FROM_0_2 + FROM_0_3 + FROM_0_4,
}
SAME_HANDLERS = {"0.6.0": "0.5.0", "0.7.0": "0.5.0", "0.8.0": "0.5.0", "0.9.0": "0.5.0"}
"""Releases that add no statement, and whose handlers they get."""
LOOPS = (
    "for turn in range(3):",
    'turn = -1\nwhile (turn := await ctx.step("next", int, turn + 1)) < 3:',
)


def generate(release, seed):
    """The source of `handler`, which uses only what this release has."""
    release = SAME_HANDLERS.get(release, release)
    rng = random.Random(f"{release} {seed}")
    blocks = []  # (text, whether what follows it is in a loop)
    for _ in range(rng.randint(2, 4)):
        in_loop = rng.random() < 0.4
        if in_loop:
            blocks.append((rng.choice(LOOPS), True))
        for statement in rng.choices(STATEMENTS[release], k=rng.randint(1, 3)):
            blocks.append((indent(statement.replace("NAME", f"s{len(blocks)}"), in_loop), in_loop))
    wait = "await pause(ctx)" if release == "0.1.0" else 'seen.append(await ctx.wait_for("go"))'
    for statement in ("fail_once(ctx)", wait):
        at = rng.randrange(len(blocks))
        in_loop = blocks[at][1]
        text = f"if turn == {rng.randrange(3)}:\n    {statement}" if in_loop else statement
        blocks.insert(at + 1, (indent(text, in_loop), in_loop))
    body = [
        "run.starts += 1",
        'seen, children = ["start"], []',
        *(text for text, _ in blocks),
        'await ctx.post("room", [ctx.task, "done"])',
        "return [seen, await ctx.gather(*children)]",
    ]
    return "async def handler(ctx, _):\n" + indent("\n".join(body), 1) + "\n"


def indent(text, levels):
    return "\n".join("    " * levels + line for line in text.splitlines())
