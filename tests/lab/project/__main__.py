"""The unedited project of `actonce init --web` under faults, in network namespaces behind Caddy, with Chromium.

    python -m tests.lab.project [--short] [--unguarded] [--seed 1] [--folder DIR]

Exit status: 1 if anything was doubled or lost, a chat disagrees with the shop, or a page showed an error; 75 if a
program is missing, or this machine does not let us make network namespaces. The pauses are reported, and never judged.

The replicas run with the commands of the project's `compose.yaml`, and share one process table. Seven guests buy,
decline, set reminders and click Stop, in waves. The faults are cuts of 5 s and 60 s, one-way cuts, flapping, kills of a
replica and of the shop, a deploy, and the loss of two replicas. The project's `deploy.sh` deploys and ends that outage,
through a stand-in for `docker`.

In the end, and after a reload, each chat must hold every answer and reminder, and confirm exactly the orders that the
shop has. The page must call the assistant unavailable while two replicas are down, and in the full run at no other
time.

The full run takes about five minutes. `--short` has four faults and four guests. `--unguarded` takes the guard out of
`bot.py`, and must find a doubled reminder; the shop itself stores no key twice.
"""

import argparse
import asyncio
import os
import shutil
import statistics
import sys
import tempfile
from collections import Counter
from importlib.util import find_spec
from pathlib import Path

from tests.lab.browser.trial import find_chromium
from tests.lab.namespaces import Unavailable, isolate, nodes
from tests.lab.project.hosting import Image, Site, write_project
from tests.lab.project.model import Model
from tests.lab.project.trial import Trial
from tests.ui.conftest import NO_BACKGROUND_NETWORKING

NOT_RUN = 75
SHORT = (Trial.cut, Trial.cut_until_answered, Trial.kill, Trial.outage)
FULL = (
    *(Trial.cut, Trial.mute, Trial.cut, Trial.kill, Trial.deafen, Trial.flap, Trial.long_cut, Trial.cut),
    *(Trial.kill_shop, Trial.unplug, Trial.deploy, Trial.cut, Trial.kill, Trial.flap, Trial.cut, Trial.outage),
)
SHORT_TABS, FULL_TABS = 4, 7
PLAIN_AGENT = 'Agent("assistant")'
UNGUARDED_AGENT = 'Agent("assistant", guard="available")'


async def run(site, model, plan, tabs, seed):
    from playwright.async_api import async_playwright  # `main` first sees whether it is installed

    async with site, async_playwright() as driver:
        browser = await driver.chromium.launch(executable_path=find_chromium(), args=NO_BACKGROUND_NETWORKING)
        trial = Trial(site, model, browser, seed)
        for _ in range(tabs):
            await trial.admit()
        await trial.run(plan)
        await browser.close()
    return trial


def print_figures(requests, folder):
    print(f"\n{'Longest pause of an answer':26} requests  median  longest")
    for fault in dict.fromkeys(request.fault for request in requests):
        pauses = [request.pause_s for request in requests if request.fault == fault]
        print(f"{fault:26} {len(pauses):8} {statistics.median(pauses):5.2f} s {max(pauses):6.2f} s")
    longest = max(request.pause_s for request in requests if "cut" in request.fault)
    print(f"The longest pause after a cut was {longest:.2f} s (target: 5 s).")
    wishes = Counter(request.wish for request in requests)
    print("{buy} purchases, {remind} reminders, {decline} declined and {stop} stopped.".format_map(wishes), end=" ")
    log = (folder / "shop.log").read_text()
    lookups, repeats = log.count("GET /order?"), log.count('POST /orders HTTP/1.1" 200')
    print(f"The shop logged {lookups} lookups, and {repeats} posts with a key that it had.")


def missing_programs():
    needs = {
        "Caddy": shutil.which("caddy"),
        "Chromium with Playwright": find_chromium() and find_spec("playwright"),
        "the group integration-tests": find_spec("openai"),
        "Node.js with the packages of node_clients/ on NODE_PATH": (
            shutil.which("node") and Path(os.environ.get("NODE_PATH", ""), ".bin", "vite").exists()
        ),
    }
    return [name for name, is_there in needs.items() if not is_there]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--short", action="store_true", help="four faults, as in CI")
    parser.add_argument("--unguarded", action="store_true", help="take the guard out of bot.py, which must fail")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--folder", type=Path, help="a new folder, in which logs, journals and screenshots stay")
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    if missing := missing_programs():
        print(f"NOT RUN: this machine lacks {', '.join(missing)}: see tests/README.md")
        return NOT_RUN
    try:
        isolate()
        hosts = nodes(4)
    except Unavailable as error:
        print(f"NOT RUN: this machine does not let us make network namespaces: {error}")
        return NOT_RUN

    folder = (options.folder or Path(tempfile.mkdtemp(prefix="actonce-project-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    project = folder / "project"
    write_project(project)
    if options.unguarded:
        bot = project / "app" / "bot.py"
        assert PLAIN_AGENT in bot.read_text()
        bot.write_text(bot.read_text().replace(PLAIN_AGENT, UNGUARDED_AGENT))
    plan, tabs = (SHORT, SHORT_TABS) if options.short else (FULL, FULL_TABS)
    with Model(hosts[0].address) as model:
        site = Site(project, Image(project, folder / "image"), folder, hosts, OPENAI_BASE_URL=model.url)
        trial = asyncio.run(run(site, model, plan, tabs, options.seed))

    print_figures(trial.requests, folder)
    notices = [f"a page said that the assistant is unavailable ({fault})" for fault in trial.notices]
    faults = trial.faults + ([] if options.short else notices)  # on a loaded machine, a notice may be true
    for line in trial.faults + notices:
        print(f"WRONG: {line}" if line in faults else line)
    if faults or options.folder:
        print(f"The logs are in {folder}.")
    else:
        shutil.rmtree(folder)
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
