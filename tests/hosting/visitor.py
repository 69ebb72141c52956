"""Visits an application that runs on this machine."""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from noria.hosting.client.local import LocalApp, running
from noria.hosting.client.packing import pack
from noria.hosting.http_messages import Headers, HttpRequest, HttpResponse
from tests.client.runtime import python_runtime

APPS = Path(__file__).with_name("apps")


@dataclass
class Visitor:
    app: LocalApp
    log: bytearray
    cookies: dict[bytes, bytes] = field(default_factory=dict)

    async def ask(self, method: str, target: str, headers: Headers = (), body: bytes = b"") -> HttpResponse:
        headers = [
            (b"host", b"app.localhost:8000"),
            *headers,
            *((b"cookie", c) for c in self.cookies.values()),
        ]
        response = await self.app.visit(HttpRequest("app", method, target.encode(), headers, body))
        for cookie in (value.partition(b";")[0] for name, value in response.headers if name == b"set-cookie"):
            self.cookies[cookie.partition(b"=")[0]] = cookie
        return response

    async def text(self, target: str, *headers: tuple[bytes, bytes]) -> str:
        response = await self.ask("GET", target, list(headers))
        assert response.status == 200, self.log.decode()
        return response.body.decode()

    async def json(self, target: str, *headers: tuple[bytes, bytes]) -> Any:
        return json.loads(await self.text(target, *headers))

    def warnings(self) -> list[str]:
        """Return the adapter's lines since the last call."""
        found = re.findall(r"(?m)^noria: (.*)", self.log.decode())
        self.log.clear()
        return found

    async def post(self, target: str, **form: str) -> int:
        kind = [(b"content-type", b"application/x-www-form-urlencoded")]
        return (await self.ask("POST", target, kind, urlencode(form).encode())).status


@asynccontextmanager
async def visiting(
    target: str | Path, state: Path, env_file: Path | None = None, *, thorough: bool = True
) -> AsyncIterator[Visitor]:
    python_runtime()
    log = bytearray()
    async with running(pack(str(APPS / target), env_file), state, log.extend, thorough=thorough) as app:
        yield Visitor(app, log)


def write(folder: Path, files: dict[str, str]) -> Path:
    """Return a new application's folder."""
    for name, text in files.items():
        (file := folder / "site" / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    return folder / "site"
