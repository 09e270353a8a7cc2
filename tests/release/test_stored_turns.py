"""What releases 0.2.0 to 0.5.0 stored goes on, and nothing runs again.

The data of 0.2.0 has conversations, blobs, typed steps, sleeping and waiting tasks, and a token. That of 0.3.0 has
dormant tasks, merged and interrupted turns, a failure hook, schedules made at run time, an erased conversation and a
chat's open question. That of 0.4.0 adds tasks that wait in a loop, after a caught error, after a timeout, and after
changes to a step's arguments or to `deps`. It also has held tasks, revoked tokens, reminders beside a wait, and an open
approval in a chat whose client keeps the history. That of 0.5.0 adds users' chats, with photos and a history of over
1 MiB, revoked and erased users, approvals that were asked again, a task that has adapted, and packed digests. One of
its prices has changed since: by an edit for the mesh, and by `ACTONCE_APP_VERSION` for the export.

In all, a turn of each agent framework waits for an approval. Replica a was closed, and b and c were killed.
"""

import asyncio
import json
import shutil

import pytest
from tests.marks import others_soak, require
from tests.nats_cluster import NatsCluster
from tests.release.page import Page, message, renewed, without_additions
from tests.release.rig import NAMES, RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5

from actonce import Agent, Replica
from actonce.lab.processes import free_port
from actonce_crdt import VERSION

pytestmark = pytest.mark.preloads("agents", "langgraph.graph", "pydantic_ai.models.function")

APPROVALS = {"langgraph": "yes", "pydantic": True, "openai": True}
"""The kind of each framework's turns, and the value that approves one."""
WAITING_TASKS = {RELEASE_0_2: 6, RELEASE_0_3: 5, RELEASE_0_4: 18, RELEASE_0_5: 28}
FINDINGS = {RELEASE_0_4: {"stuck/1": "diverges", "rounds/1": "diverges"}}
"""The verdicts of `actonce check`, other than "fits". The posts of `rounds/1` hold the time."""
FINDINGS[RELEASE_0_5] = FINDINGS[RELEASE_0_4] | {"rent/1": "asks"}
WAITING_FOR_GO = ("caught/1", "hotel/timer", "hotel/option", "basket/1", "tier/1", "trip/1")
USER_CHATS = (("ada", "trip"), ("ada", "notes"), ("bob~%", "trip"), ("eve", "diary"), ("gone", "papers"))
OLDER = [message(f"old{one}", f"note {one} ü " * 160, role=("user", "assistant")[one % 2]) for one in range(700)]
"""The messages of Ada's trip that only her client has."""


@pytest.fixture(params=[RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5], ids=lambda folder: folder.name)
def fixtures(request, tmp_path):
    for library in ("langgraph", "pydantic_ai", "agents"):
        require(library)
    shutil.copy(RELEASE_0_2 / "agent.py", tmp_path / "earlier.py")
    shutil.copy(RELEASE_0_3 / "agent.py", tmp_path / "previous.py")
    deployed = (RELEASE_0_4 / "deployed.py").read_text()  # an added step has held a task of each of these modules
    (tmp_path / "healed.py").write_text(deployed)
    (tmp_path / "stuck.py").write_text(deployed.replace("# await", "await"))
    shutil.copy(RELEASE_0_4 / "agent.py", tmp_path / "fourth.py")
    shutil.copy(RELEASE_0_5 / "shop.py", tmp_path)
    (tmp_path / "adapted.py").write_text((RELEASE_0_5 / "adapted.py").read_text().replace("# await", "await"))
    set_deposit(tmp_path, 40)
    return request.param


def set_deposit(folder, euros):
    (folder / "pricing.py").write_text(f"FEE = 15\nDEPOSIT = {euros}\n")


def expected(rig, opened):
    return json.loads((rig.fixtures / "expected.json").read_text())[opened]


def trace_of(rig):
    """A reminder's task begins when it falls due, so its keys have the agent's name from mesh version 8 on."""
    return [line.replace("post kit/nudge/", "post nudge/") for line in rig.trace()]


def say(rig, task, text):
    return rig.submit(task, {"chat": "ada", "text": text})


def waits_of(rig, task):
    return rig.until(f"a wait of {task}", lambda: (rig.get("a", f"/explain/{task}") or {}).get("waiting_for"))


def continue_0_2(rig):
    found = {
        "large result": rig.outcome("chat/2")["result"],
        "sleep": waits_of(rig, "sleep/1")[0]["type"],
        "known key": say(rig, "chat/1", "ü🦩")["new"],
        "tokens": [[row["name"], row["scopes"]] for row in rig.get("a", "/tokens")],
        "numbers": len(rig.get("a", "/memory/numbers?limit=1000")["value"]),
    }
    rig.post("a", "/signal", {"task": "approve/1", "name": "first", "value": 1})
    found["approve"] = rig.outcome("approve/1")["result"]
    say(rig, "chat/4", "yes")
    found["chat"] = rig.outcome("chat/3")["result"]
    return found


def talk(rig, chat, key, text):
    return rig.post("a", f"/chat/talk/{chat}", {"key": key, "text": text})


def transcript(rig, chat):
    return [
        [turn["text"], turn["state"], turn["answer"], [one["question"] for one in turn["approvals"]]]
        for turn in rig.get("a", f"/chat/talk/{chat}")["turns"]
    ]


def continue_0_3(rig):
    found = {chat: transcript(rig, chat) for chat in ("ada", "bob", "gone")}
    schedules = rig.get("a", "/schedules/created")
    found["schedules"] = sorted([row["name"], row["payload"], row["paused"]] for row in schedules)
    found["erased key is new"] = talk(rig, "gone", "1", "passport X7741")["new"]
    found["after the erasure"] = rig.outcome(talk(rig, "gone", "2", "hello")["task"])["result"]
    found["history"] = rig.outcome(talk(rig, "ada", "9", "again")["task"])["result"]
    asking = talk(rig, "bob", "1", "refund")["task"]
    rig.post("a", "/signal", {"task": asking, "name": "approval", "value": True})
    found["refund"] = rig.outcome(asking)["result"]
    rig.post("a", "/signal", {"task": "order/1", "name": "go", "value": 1})
    found["order"] = rig.outcome("order/1")["result"]
    return found


async def early_tokens(folder):
    """A conversation token lasts a day, so none can be stored. One from a mesh that knows no revocation is as good."""
    agent = Agent("kit")
    agent.task("talk", conversation=lambda message: message["chat"])(lambda ctx, message: None)
    agent.chat("talk")
    async with Replica(agent, name="z", data=folder, listen="127.0.0.1:0", new=True) as replica:
        return {chat: await replica.conversation_token("talk", chat) for chat in ("ada", "eve", "gone")}


def token_statuses(rig, stored):
    def status(path, token):
        with rig.request("a", "GET", path, token=token) as response:
            return response.status

    found = {name: status("/chats", token) for name, token in stored.items()}
    for chat, token in asyncio.run(early_tokens(rig.folder / "z")).items():
        found[f"of {chat}, minted before"] = status(f"/chat/talk/{chat}", token)
    fresh = rig.post("a", "/conversation-tokens", {"kind": "talk", "conversation": "eve"})["token"]
    return found | {"of eve, minted now": status("/chat/talk/eve", fresh)}


def complete(rig, messages, text):
    """As a stock OpenAI client: no header and no key, only the history. Returns the new history."""
    messages = [*messages, {"role": "user", "content": text}]
    answer = rig.post("a", "/v1/chat/completions", {"model": "store", "messages": messages})
    return [*messages, {"role": "assistant", "content": answer["choices"][0]["message"]["content"]}]


def continue_0_4(rig):
    def signal(task, name="go", value=True):
        rig.post("a", "/signal", {"task": task, "name": name, "value": value})

    def wait_for_line(start):
        rig.until(start, lambda: any(line.startswith(start) for line in trace_of(rig)))

    made = json.loads((rig.fixtures / "made.json").read_text())
    wait_for_line("post nudge/")  # the reminder that fell due while all replicas were down
    found = {"tokens": token_statuses(rig, made["tokens"])}

    for answer in ("c", "d"):
        signal("rounds/1", "next", answer)
    for task in (*WAITING_FOR_GO, "plan/1"):
        signal(task)
    for task in ("deps/1", "graph/1"):
        signal(task, waits_of(rig, task)[0]["name"])
    found["rounds/1"] = rig.finish("rounds/1")
    for task in (*WAITING_FOR_GO, "healed/1", "deps/1", "graph/1"):
        outcome = rig.outcome(task)
        found[task] = outcome.get("result") or outcome.get("error")
    wait_for_line("hook sees")
    rig.outcome("plan/1")
    rig.until("the reminders", lambda: all(row["state"] == "done" for row in rig.get("a", "/tasks?kind=nudge")))
    found["plan"] = rig.outcome(say(rig, "plan/2", "show")["task"])["result"]
    held = rig.until("a held task", lambda: rig.get("a", "/tasks?waiting_for=deploy"))
    found["held"] = sorted(row["task"] for row in held)

    approved = complete(rig, made["messages"], "yes")
    repeated = complete(rig, made["messages"], "yes")
    later = complete(rig, approved, "thanks")
    found["store"] = [history[-1]["content"].partition("\n")[0] for history in (approved, repeated, later)]
    return found | continue_0_3(rig)


def page_of(rig, user, chat, *, kind="album", at="a"):
    token = rig.post("a", "/user-tokens", {"kind": kind, "user": user})["token"]
    return Page(rig, token=token, kind=kind, chat=chat, at=at)


def user_chats(rig, at):
    pages = {f"{user} {chat}": page_of(rig, user, chat, at=at) for user, chat in USER_CHATS}
    pages["till"] = page_of(rig, "ada", "lunch", kind="till", at=at)
    return {name: {"list": page.chats(), "messages": page.shown()} for name, page in pages.items()}


def continue_user_chats(rig):
    made = json.loads((rig.fixtures / "made.json").read_text())
    for name in rig.processes:
        assert without_additions(user_chats(rig, name), made["shown"]) == made["shown"]
    tokens = {name: renewed(token) for name, token in made["users"].items()}
    statuses = {name: rig.call("a", "/chat/album", token=token)[0] for name, token in tokens.items()}
    rig.until("the erasure, which is confirmed anew", lambda: not rig.get("a", "/user-erasures/album/gone")["pending"])
    trip = Page(rig, token=tokens["ada"], kind="album", chat="trip", older=OLDER)
    return {
        "changed chats": [],
        "user erasure pending": [],
        "user tokens": statuses,
        "trip": [trip.answer(True, held=made["open tab"]), trip.say("m9", "and now?")],
        "sent again": page_of(rig, "bob~%", "trip").send([message("m1", "Bob's trip")]),
        "till": page_of(rig, "ada", "lunch", kind="till").answer(True),
    }


def continue_0_5(rig):
    def click(task, value=True):
        """Always with one key, which a void answer frees."""
        rig.call("a", "/signal", {"task": task, "name": "approval", "value": value, "key": "click"})

    def is_rented():
        """An answer right behind the new question may be void too."""
        if "desk Leave 45 euros?" in trace_of(rig):
            click("rent/1")
        return rig.get("a", "/result/rent/1")

    found = continue_user_chats(rig)
    answers = {"book/Rome": True, "book/Oslo": False, "plain/1": True, "rent/1": True}
    for task, answer in answers.items():
        click(task, answer)
    waiting = ("invoice/1", "long/1", "output/1", "adapted/1")
    for task in waiting:
        rig.post("a", "/signal", {"task": task, "name": "go", "value": True})
    rig.until("the answer to the new question", is_rented)
    for task in (*answers, *waiting):
        outcome = rig.outcome(task)
        found[task] = outcome.get("result") or outcome.get("error")
    return found | continue_0_4(rig)


CONTINUE = {RELEASE_0_2: continue_0_2, RELEASE_0_3: continue_0_3, RELEASE_0_4: continue_0_4, RELEASE_0_5: continue_0_5}


def continue_work(rig):
    """Answer every waiting task, begin a further turn of each conversation, and return what came of it."""
    rig.wait_for_route("/readyz")
    found = CONTINUE[rig.fixtures](rig)
    for kind, approval in APPROVALS.items():
        waiting, later = f"{kind}/2", f"{kind}/3"
        rig.post("a", "/signal", {"task": waiting, "name": waits_of(rig, waiting)[0]["name"], "value": approval})
        say(rig, later, "thanks")
        found[kind] = [rig.outcome(task)["result"] for task in (waiting, later)]
    return found | {"ran": sorted(trace_of(rig))}


def wait_for_tasks_that_end_unasked(rig):
    """A held task fits the code again, and a reminder has fallen due. Another reminder waits for its conversation."""
    rig.outcome("healed/1")
    rig.until("the due reminder", lambda: any(line.startswith("post nudge/") for line in trace_of(rig)))
    rig.until("its end", lambda: sum(row["state"] != "done" for row in rig.get("a", "/tasks?kind=nudge")) == 1)


@pytest.mark.slow
def test_the_folders_continue_as_a_mesh(rig):
    rig.unpack_data()
    if rig.fixtures == RELEASE_0_5:
        rig.variables["ACTONCE_APP_VERSION"] = "1"
        set_deposit(rig.folder, 45)
    for name in NAMES:
        rig.start(name, "--preset=wan", join=NAMES)  # on a busy machine, a stall must not pass for a partition
    rig.wait_for_route("/readyz")
    held = expected(rig, "mesh").get("held", [])
    if held:
        wait_for_tasks_that_end_unasked(rig)
    at = f"--at=127.0.0.1:{rig.ports['a']}"
    report = json.loads(rig.cli("check", "agent.py:agent", "--json", at, status=1 if held else 0))
    findings = {one["task"]: one["verdict"] for one in report["findings"]}
    assert (findings, report["checked"]) == (FINDINGS.get(rig.fixtures, {}), WAITING_TASKS[rig.fixtures])
    assert continue_work(rig) == expected(rig, "mesh")


@pytest.mark.slow
@pytest.mark.parametrize(
    "fixtures",
    others_soak([RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5], but=[RELEASE_0_5]),
    indirect=True,
    ids=lambda folder: folder.name,
)
def test_a_new_mesh_continues_from_the_export(rig):
    export = rig.fixtures / "export.actonce"
    if rig.fixtures == RELEASE_0_5:
        rig.variables |= {"ACTONCE_APP_VERSION": "2", "KIT_SURCHARGE": "5"}
        rig.unpack_data("export")
        export = rig.folder / export.name
    rig.cli("journal", "import", str(export), "--data=a", "--agent=kit", "--name=a")
    rig.start("a", "--new")
    with rig.confirming_after_restore():
        assert continue_work(rig) == expected(rig, "export")


@pytest.mark.soak
@pytest.mark.parametrize("fixtures", [RELEASE_0_2, RELEASE_0_3], indirect=True, ids=lambda folder: folder.name)
def test_the_folders_continue_after_a_split(rig):
    for file in (rig.folder / "agent.py", rig.folder / "earlier.py"):  # a cell refuses that placement
        file.write_text(file.read_text().replace(', placement="local"', ""))
    rig.unpack_data()
    rig.ports["d"] = free_port()
    at = {name: f"127.0.0.1:{port}" for name, port in rig.ports.items()}
    with NatsCluster(rig.folder, jetstream=True) as nats:
        flags = ["--preset=wan", f"--directory={nats.url('cells')}", "--per-cell-limits"]
        for name in NAMES:
            rig.start(name, *flags, "--cell=home", f"--advertise={at[name]}", join=NAMES)
        rig.start("d", *flags, "--cell=two", f"--advertise={at['d']}", "--new")
        rig.wait_for_route("/readyz")
        rig.until("the raise", lambda: all(rig.get(name, "/upgrade")["mesh_version"] == VERSION for name in at))
        rig.cli("cells", "split", f"--at={at['a']}", f"--to={at['d']}")
        assert {"langgraph/2", "openai/2"} <= {row["task"] for row in rig.get("d", "/tasks")}
        assert continue_work(rig) == expected(rig, "mesh")
