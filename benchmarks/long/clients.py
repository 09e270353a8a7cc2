"""How a client asks each system over HTTP. Every request has an idempotency key, and waits for its result."""

from __future__ import annotations

from typing import Any

import httpx

from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.turns.deployment import Deployment
from benchmarks.long.workload import Message
from benchmarks.turns.systems import ServerDeployment


class Client:
    """Asks the first worker of a deployment."""

    def __init__(self, deployment: Deployment, http: httpx.AsyncClient) -> None:
        self._http = http
        self._url = self.find_url(deployment)

    def find_url(self, deployment: Deployment) -> str:
        return f"http://127.0.0.1:{deployment.ports[0]}"

    async def reply(self, chat: str, key: str, messages: list[Message]) -> Any:
        """The answer to the last message."""
        raise NotImplementedError

    async def loop(self, key: str, rounds: int, messages: list[Message]) -> Any:
        """The result of the last tool call."""
        raise NotImplementedError

    async def ask(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        response = await self._http.request(method, self._url + path, json=body, headers=headers)
        if not response.is_success:
            raise WorkerFailed(f"{path} got the answer {response.status_code}: {response.text}")
        return response.json()


class ActonceClient(Client):
    async def reply(self, chat: str, key: str, messages: list[Message]) -> Any:
        headers = {"Idempotency-Key": key, "X-Conversation-Id": chat}
        answer = await self.ask("POST", "/v1/chat/completions", {"model": "reply", "messages": messages}, headers)
        return answer["choices"][0]["message"]["content"]

    async def loop(self, key: str, rounds: int, messages: list[Message]) -> Any:
        payload = {"rounds": rounds, "messages": messages}
        answer = await self.ask("POST", "/submit?wait=60", {"kind": "loop", "key": key, "payload": payload})
        if "ok" not in answer:
            answer = await self.ask("GET", f"/result/{answer['task']}?wait=60")
        return answer.get("result")


class DbosClient(Client):
    async def reply(self, chat: str, key: str, messages: list[Message]) -> Any:
        return await self.ask("POST", "/reply", {"messages": messages}, {"Idempotency-Key": key})

    async def loop(self, key: str, rounds: int, messages: list[Message]) -> Any:
        return await self.ask("POST", "/loop", {"rounds": rounds, "messages": messages}, {"Idempotency-Key": key})


class RestateClient(Client):
    def find_url(self, deployment: Deployment) -> str:
        """That of the server's ingress."""
        assert isinstance(deployment, ServerDeployment)
        return deployment.server.url.partition(",")[0]

    async def reply(self, chat: str, key: str, messages: list[Message]) -> Any:
        return await self.ask("POST", f"/chat0/{chat}/reply", {"messages": messages}, {"Idempotency-Key": key})

    async def loop(self, key: str, rounds: int, messages: list[Message]) -> Any:
        body = {"rounds": rounds, "messages": messages}
        return await self.ask("POST", "/agent0/loop", body, {"Idempotency-Key": key})
