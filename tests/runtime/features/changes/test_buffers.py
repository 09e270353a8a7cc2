"""A buffer that a step has put into an argument is there again after a wait, as the steps have left it."""

import io
from dataclasses import dataclass

import pytest
from tests.simulation.replay.deploying import release

from actonce import TaskFailed
from actonce.testing import Harness

LONG = b"x" * 9_000_000


@dataclass
class Job:
    name: str = "invoice"
    file: object = None
    _cache: object = None


def after_a_wait(make, *changes, look, strict=False):
    """What the handler sees of a job whose file one step has made, and further steps have changed."""

    async def job(ctx, payload):
        one = Job()
        await ctx.step("make", lambda job: setattr(job, "file", make()), one)
        for change in changes:
            await ctx.step("change", change, one.file)
        await ctx.sleep("1h")
        await ctx.post("out", "done")
        return look(one)

    with Harness(release(job), strict=strict) as bot:
        return bot.submit("job").result(within="2h")


def use(job):
    file = job.file
    if file.closed:
        return vars(file)
    rest = file.read()
    file.write(rest[:0].join([rest, "\n" if isinstance(rest, str) else b"\n"]))
    return [vars(file), rest, file.getvalue()]


def name(file):
    file.name = "bill.pdf"
    return file


def rename(file):
    file.name = "offer.pdf"


@pytest.mark.parametrize(
    ("make", "changes"),
    [
        (lambda: io.BytesIO(b"\xff" * 200_000), []),
        (lambda: io.StringIO("Änn\n", newline="\r\n"), []),
        (lambda: io.BytesIO(b"abc"), [lambda file: file.read(2)]),
        (io.StringIO, [lambda file: file.write("abc"), lambda file: file.seek(1), lambda file: file.truncate(2)]),
        (lambda: name(io.BytesIO()), []),
        (lambda: name(io.BytesIO()), [rename]),
        (lambda: name(io.BytesIO()), [lambda file: file.close()]),
    ],
    ids=["bytes", "line endings", "position", "written", "name", "renamed", "closed"],
)
def test_a_rerun_has_the_buffer_of_an_uninterrupted_run(make, changes):
    expected = Job(file=make())
    for change in changes:
        change(expected.file)
    assert after_a_wait(make, *changes, look=use, strict=True) == use(expected)


def test_a_buffer_in_two_places_stays_one_and_its_own_method_changes_it():
    def attach(report):
        report["latest"] = io.StringIO()
        report["all"] = [report["latest"]]

    async def job(ctx, payload):
        report = {}
        await ctx.step("attach", attach, report)
        await ctx.step("write", report["latest"].write, "a")
        await ctx.sleep("1h")
        report["latest"].write("b")
        return report["all"][0].getvalue()

    with Harness(release(job), strict=True) as bot:
        assert bot.submit("job").result(within="2h") == "ab"


@pytest.mark.parametrize(
    "steps",
    [[lambda: io.BytesIO(LONG)], [io.BytesIO, lambda file: file.write(LONG), lambda file: file.seek(0)]],
    ids=["made", "grown"],
)
def test_a_long_buffer_stops_a_rerun_and_a_strict_first_run(steps):
    with pytest.raises(TaskFailed, match="over 8 MiB"):
        after_a_wait(*steps, look=lambda job: job.name)
    with pytest.raises(AssertionError, match=r"would fail after a long wait.*over 8 MiB"):
        after_a_wait(*steps, look=lambda job: job.name, strict=True)


def test_a_long_buffer_of_the_handler_is_attached_again():
    async def job(ctx, payload):
        one = Job()
        await ctx.step("attach", setattr, one, "file", io.BytesIO(LONG))
        await ctx.sleep("1h")
        return len(one.file.read())

    with Harness(release(job), strict=True) as bot:
        assert bot.submit("job").result(within="2h") == len(LONG)


def test_a_buffer_in_a_private_attribute_keeps_its_position():
    def read(job):
        job._cache = job._cache or io.StringIO("text")
        return job._cache.read(2)

    async def job(ctx, payload):
        one = Job()
        await ctx.step("first", read, one)
        await ctx.sleep("1h")
        return await ctx.step("second", read, one)

    with Harness(release(job)) as bot:
        assert bot.submit("job").result(within="2h") == "xt"
