"""Three replicas behind nginx, which has the manual's configuration, and the shop that takes their orders."""

import json
import secrets
import shutil
import subprocess
from pathlib import Path

from tests.docs.pages import DOCS, blocks
from tests.release.program import CURRENT

from actonce import Client
from actonce.core.http_protocol import http_token
from actonce.lab.demo.feed import Feed
from actonce.lab.mesh import Mesh, Replica
from actonce.lab.processes import Child, Network, free_port

HERE = Path(__file__).parent
TOKEN_S = 15
"""So short that tokens expire in the middle of answers."""
INDEX = '<!doctype html><link rel="icon" href="data:,"><script type="module" src="page.js"></script>'
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr notice;
events {{}}
http {{
    types {{ text/html html; text/javascript js; }}
    access_log access.log;
    add_header X-Replica $upstream_addr;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    {manual}
}}
"""


class Stage(Mesh):
    """`async with Stage(...)`: the page is at `url`."""

    def __init__(self, folder: Path, feed: Feed, *, sdk: int) -> None:
        self.feed = feed
        self.url = f"http://127.0.0.1:{free_port()}"
        self._sdk = sdk
        self._secret = secrets.token_hex().encode()
        self._notes = folder / "notes.jsonl"
        self._notes.touch()
        (folder / "secret").touch(0o600)
        (folder / "secret").write_bytes(self._secret)
        variables = {
            "PYTHONPATH": ":".join(CURRENT.roots.values()),
            "TRIAL_FEED": f"{feed.url}/posts",
            "TRIAL_NOTES": str(self._notes),
        }
        options = [f"--secret-file={folder / 'secret'}"]
        super().__init__(folder, Network.local(3), f"{HERE / 'agent.py'}:agent", variables, options)

    def make_replica(self, name, environment):
        headers = [("Authorization", f"Bearer {http_token(self._secret)}")]
        return Replica(name, self.network.addresses[name], self.folder, environment, headers)

    async def launch(self) -> None:
        self._build_page()
        self._start_nginx()
        await super().launch()
        addresses = list(self.network.addresses.values())
        self._backend = await self.stack.enter_async_context(Client(addresses, secret=self._secret))

    def _build_page(self) -> None:
        subprocess.run(["node", HERE / "bundle.cjs", str(self._sdk), self.folder / "page" / "page.js"], check=True)
        (self.folder / "page" / "index.html").write_text(INDEX)

    def _start_nginx(self) -> None:
        manual = next(block for language, block in blocks(DOCS / "howto" / "chat-clients.md") if language == "nginx")
        addresses = {f"10.0.0.{number}:7420": one.address for number, one in enumerate(self.replicas, 1)}
        places = {"listen 80": f"listen {self.url.removeprefix('http://')}", "/srv/page": str(self.folder / "page")}
        for written, used in (addresses | places).items():
            assert written in manual, f"the manual's configuration lacks {written}"
            manual = manual.replace(written, used)
        (self.folder / "nginx.conf").write_text(NGINX.format(manual=manual))
        nginx = Child("nginx", self.folder / "nginx.log")
        self.children.append(nginx)
        nginx.start([shutil.which("nginx"), "-p", str(self.folder), "-c", "nginx.conf", "-e", "stderr"])

    async def mint_token(self) -> str:
        return await self._backend.user_token("reply", "ada", expires_in=TOKEN_S)

    def at(self, address: str) -> Replica:
        return next(replica for replica in self.replicas if replica.address == address)

    def notes(self, message: str, key: str) -> list[dict]:
        """What the agent has written down about a message."""
        *lines, _unfinished = self._notes.read_text().split("\n")
        return [note for note in map(json.loads, lines) if note["message"] == message and key in note]
