"""Sends AG-UI runs, and answers their interrupts."""

from tests.simulation.chats.chatting import read_events


async def run_agent(user, run_id, text=None, **fields):
    messages = [] if text is None else [{"id": run_id, "role": "user", "content": text}]
    body = {"threadId": "ada", "runId": run_id, "messages": messages, **fields}
    return await read_events(await user.request("POST /ag-ui/reply", body))


def answer(events, payload, status="resolved"):
    return [{"interruptId": one["id"], "status": status, "payload": payload} for one in interrupts(events)]


def interrupts(events):
    return events[-1]["outcome"]["interrupts"]


def written(*texts):
    return [{"id": f"m{number}", "role": "user", "content": text} for number, text in enumerate(texts)]
