"""Generates programs whose posts and effects go to unreliable services, in the ways that people write such calls."""

from dataclasses import replace

from tests.simulation.history.search.programs import Generator, indented

OPTIONS = {"searchable": ", lookup=look_up", "deduplicating": ', dedupe_window="1h"', "plain": ""}
"""What an `Effect` declares for each service. Its function and its sink have the service's name."""

HELPERS = """\
async def insist(action, word, limit_s=None):
    for attempt in range(1_000):
        request = f"{word}~{attempt}" if NUMBERS_ATTEMPTS else word
        try:
            return await wait_for(action(request), limit_s)
        except Exception as error:
            if NUMBERS_ATTEMPTS:  # otherwise the error may be the replay of an earlier attempt
                report_failure(request, error)
            if "<error" in str(error):  # the service has declined it
                raise
    raise ValueError("<exhausted>")

async def in_step(ctx, name, action):
    async def outer():
        return await action()
    return await ctx.step(name, outer)

async def announce(ctx, word):
    await insist(lambda request: ctx.post("searchable", request), word)

"""


class DoubtGenerator(Generator):
    """Makes each action bare, or in a loop that tries again after any error or a timeout. Either may be in a step.

    In a program that `gives_up`, actions may rightly fail, so each is in a loop, and must still happen once.
    """

    def __init__(self, seed, on_doubt):
        super().__init__(f"doubts/{seed}")
        self.on_doubt = on_doubt
        self.numbers_attempts = seed % 4 != 0
        self.timeout_s = 1.2 if seed % 5 == 2 else 0.1  # the longer timeout outlasts a pause and a takeover
        self.gives_up = self.retries == 0 and self.rng.random() < 0.8

    def program(self):
        program = super().program()
        source = f"NUMBERS_ATTEMPTS = {self.numbers_attempts}\n\n{HELPERS}"
        source += program.source.replace('ctx.post("out", ', "announce(ctx, ")
        return replace(
            program,
            source=source,
            on_doubt=self.on_doubt,
            timeout_s=self.timeout_s,
            numbers_attempts=self.numbers_attempts,
            gives_up=self.gives_up,
        )

    def turn(self, number):
        """Begin each turn with an action."""
        head, last, seen, *rest = super().turn(number)
        action = self.post() if self.rng.random() < 0.5 else [self.effect_call(may_decline=False)]
        return [head, last, seen, *indented(action), *rest]

    def post(self, key=None):
        service = self.rng.choice(list(OPTIONS))
        return [self.action(f'ctx.post("{service}", {{word}}, key={{key!r}})', self.word(), key and f"{key}{service}")]

    def effect_call(self, key=None, *, may_decline=True):
        service = self.rng.choice(list(OPTIONS))
        name = service if key else f"{service}{next(self.numbers)}"
        options = f"timeout={self.timeout_s}, refusals=(PermissionError,){OPTIONS[service]}"
        effect = f'Effect("{name}", key={{key!r}}, {options})'
        word = f'"declined" + {self.word()}' if may_decline and self.rng.random() < 0.3 else self.word()
        return "last = " + self.action(f"ctx.effect({effect}, {service}, {{word}})", word, key)

    def action(self, template, word, key):
        if self.gives_up or self.rng.random() < 0.5:
            limit_s = self.rng.choice((None, None, 0.08, 0.3))
            call = f"insist(lambda request: {template.format(word='request', key=None)}, {word}, {limit_s})"
        else:
            call = template.format(word=word, key=key or self.key())
        if self.rng.random() < 0.3:
            call = f'in_step(ctx, "outer{next(self.numbers)}", lambda: {call})'
        return f"await {call}"
