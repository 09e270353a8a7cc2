"""A report bot's handlers."""

import asyncio
import csv
import tempfile
from datetime import datetime
from pathlib import Path

import requests
from tests.simulation.hurried.outside import api, folder, sql


async def comment_on(total):
    return f"We sold {total} euros' worth."


async def daily_sales(ctx, _):
    amounts = [amount for (amount,) in sql("select amount from sales")]
    comment = await ctx.step("comment", comment_on, sum(amounts))
    await ctx.wait_for("publish")
    report = f"{len(amounts)} sales, {sum(amounts)} euros. {comment}"
    await ctx.post("chat", {"text": report})
    return report


def export(path):
    with open(path, "w", newline="") as file:
        csv.writer(file).writerows(sql("select amount from sales"))


def upload(directory):
    files = {path.name: path.read_text() for path in Path(directory).iterdir()}
    requests.post(api("/uploads"), json=files)
    return len(files)


async def export_sales(ctx, _):
    with tempfile.TemporaryDirectory() as directory:
        await ctx.step("export", export, f"{directory}/sales.csv")
        await ctx.wait_for("publish")
        count = await ctx.step("upload", upload, directory)
    return f"uploaded {count}"


def metric(name):
    return requests.get(api(f"/metrics/{name}")).json()


async def funnel(ctx, _):
    visits, signups = await asyncio.gather(ctx.step("visits", metric, "visits"), ctx.step("signups", metric, "signups"))
    await ctx.sleep("1d")
    await ctx.post("chat", {"text": f"Yesterday {signups} of {visits} visitors signed up"})
    return [visits, signups]


async def collect_metrics(ctx, names):
    lines = []

    def collect(name):
        lines.append(f"{name}: {metric(name)}")

    for name in names:
        await ctx.step("collect", collect, name)
    await ctx.post("chat", {"text": "\n".join(lines)})
    return lines


def archive_report(ctx, text):
    path = folder() / f"report-{datetime.now():%Y%m%d-%H%M%S}.txt"
    ctx.step("write", path.write_text, text)
    ctx.wait_for("publish")
    ctx.post("chat", {"text": f"The report is in {path.name}"})
    return path.name
