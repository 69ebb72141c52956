"""Serves a built Otterscan, the baseline of `benchmarks.networks.pages`."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

HEAD: Final = (
    r"document.querySelector('[data-test=home-latest-block-header] div')?.textContent.match(/[\d,]+/)[0]"
)
"""The number of the newest block on the home page."""
ADAPTER: Final = """
const send = WebSocket.prototype.send;
WebSocket.prototype.send = function (text) {
  const call = JSON.parse(text), [block] = call.params;
  if (call.method === 'ots_getApiLevel') call.method = 'eth_blockNumber';
  if (call.method === 'erigon_getHeaderByNumber') {
    call.method = 'eth_getBlockByNumber';
    call.params = [block === 'latest' ? block : `0x${block.toString(16)}`, false];
  }
  send.call(this, JSON.stringify(call));
};
"""
"""Replaces the two Erigon methods that the home page needs. Any block number from 8 on passes as a level."""


@contextmanager
def otterscan(folder: Path, node_url: str) -> Iterator[str]:
    """Serve the files in `folder`, configured to use only this node. Yield the URL of the home page."""
    chain = {
        "name": "Noria",
        "faucets": [],
        "nativeCurrency": {"name": "NOR", "symbol": "NOR", "decimals": 18},
    }
    config = json.dumps({"erigonURL": node_url.replace("http", "ws"), "chainInfo": chain}).encode()

    class Handler(SimpleHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments, directory=str(folder))

        def do_GET(self) -> None:
            if self.path != "/config.json":
                super().do_GET()
                return
            self.send_response(200)
            self.send_header("content-length", str(len(config)))
            self.end_headers()
            self.wfile.write(config)

        def log_message(self, format: str, *arguments: Any) -> None:
            """Keep the benchmark's output free of requests."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()
