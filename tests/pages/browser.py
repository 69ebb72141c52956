"""Headless Chromium, controlled through its DevTools protocol."""

from __future__ import annotations

import itertools
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from websockets.sync.client import ClientConnection, connect

from tests.node.networks import wait_for

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
SECONDS = 90
FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-extensions",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE *.localhost",
    "--remote-debugging-port=0",
)
KEYS = {"Tab": {"windowsVirtualKeyCode": 9}, "Enter": {"windowsVirtualKeyCode": 13, "text": "\r"}}
LOADED = "document.querySelector('h1') && !document.querySelector('[aria-busy]')"


class Session:
    """A connection to the browser or to one of its tabs."""

    def __init__(self, socket: ClientConnection) -> None:
        self._socket, self._ids = socket, itertools.count()
        self._events: list[dict[str, Any]] = []

    def send(self, method: str, **params: object) -> Any:
        number = next(self._ids)
        self._socket.send(json.dumps({"id": number, "method": method, "params": params}))
        while (message := json.loads(self._socket.recv(SECONDS))).get("id") != number:
            self._events.append(message)
        assert "error" not in message, message
        return message["result"]

    def events(self, method: str) -> list[Any]:
        """Return the events that arrived before the latest answer."""
        return [event["params"] for event in self._events if event.get("method") == method]


class Tab(Session):
    """A page, as its user sees and operates it."""

    def run(self, script: str) -> Any:
        answer = self.send("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in answer, answer["exceptionDetails"]
        return answer["result"].get("value")

    def until(self, condition: str) -> None:
        try:
            wait_for(condition, lambda: self.run(f"Boolean({condition})"), SECONDS, pause=0.05)
        except AssertionError as error:
            raise AssertionError(f"{error}; the page says:\n{self.text('body')}") from None

    def open(self, url: str) -> None:
        """Go to another address, and wait for all parts of its page."""
        self.run("window.left = document.querySelector('.part')")
        self.send("Page.navigate", url=url)
        self.until(f"!window.left?.isConnected && {LOADED}")

    def text(self, selector: str = "main") -> str:
        return self.run(f"document.querySelector({selector!r}).innerText")

    def sees(self, text: str) -> None:
        self.until(f"document.body.innerText.includes({json.dumps(text)})")

    def facts(self) -> dict[str, str]:
        pair = "term => [term.textContent, term.nextSibling.textContent.replace(/ Copy$/, '')]"
        return dict(self.run(f"[...document.querySelectorAll('dt')].map({pair})"))

    def table(self, caption: str) -> list[dict[str, str]]:
        rows = f"[...document.querySelectorAll('[aria-label={json.dumps(caption)}] tr')]"
        found = self.run(f"{rows}.map(row => [...row.cells].map(cell => cell.textContent))")
        assert found, f"no table {caption!r} in:\n{self.text()}"
        return [dict(zip(found[0], row, strict=True)) for row in found[1:]]

    def press(self, *keys: str) -> None:
        for key, kind in itertools.product(keys, ("keyDown", "keyUp")):
            self.send("Input.dispatchKeyEvent", type=kind, key=key, **KEYS[key])

    def choose(self, text: str) -> None:
        """Press Enter on the first control whose text contains `text`."""
        controls = "[...document.querySelectorAll('a, button, summary')]"
        control = f"{controls}.find(each => each.textContent.includes({text!r}))"
        self.until(control)
        self.run(f"{control}.focus()")
        self.press("Enter")

    def search(self, text: str) -> None:
        self.run("query.focus(); query.select()")
        self.send("Input.insertText", text=text)
        self.press("Enter")

    def display(self, width: int, scheme: str, height: int = 800) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.send("Emulation.setDeviceMetricsOverride", **size)
        self.send("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def violations(self, axe: Path) -> list[Any]:
        """Return the findings of axe-core's default rules and of its rule for WCAG 2.2."""
        if not self.run("'axe' in window"):
            self.run(axe.read_text())
        options = "{preload: false, resultTypes: ['violations'], rules: {'target-size': {enabled: true}}}"
        brief = "({id, nodes}) => [id, nodes[0].html, nodes[0].failureSummary]"
        return self.run(f"axe.run({options}).then(found => found.violations.map({brief}))")


class Browser(Session):
    @contextmanager
    def tab(self) -> Iterator[Tab]:
        """Open a tab in its own window, so that it counts as visible."""
        target = self.send("Target.createTarget", url="about:blank", newWindow=True)["targetId"]
        try:
            with _connect(self._socket.remote_address[1], f"/devtools/page/{target}") as socket:
                yield Tab(socket)
        finally:
            self.send("Target.closeTarget", targetId=target)


def _connect(port: int, path: str) -> ClientConnection:
    url = f"ws://127.0.0.1:{port}{path}"
    return connect(url, proxy=None, max_size=None, max_queue=None, ping_interval=None, open_timeout=SECONDS)


@contextmanager
def chromium(profile: Path) -> Iterator[Browser]:
    assert CHROMIUM, "Chromium is not installed"
    as_root = ["--no-sandbox"] if os.geteuid() == 0 else []
    command = [CHROMIUM, *FLAGS, *as_root, f"--user-data-dir={profile}", "about:blank"]

    def endpoint() -> tuple[int, str]:
        port, path = (profile / "DevToolsActivePort").read_text().split()
        return int(port), path

    with subprocess.Popen(command, stderr=subprocess.DEVNULL, start_new_session=True) as process:
        try:
            with _connect(*wait_for("Chromium starts", endpoint, SECONDS, pause=0.05)) as socket:
                yield Browser(socket)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
