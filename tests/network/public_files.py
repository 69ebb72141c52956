"""Signed network files, and a web server for them."""

import dataclasses
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from noria.execution.spec.chain_spec import PUBLIC_KIND
from noria.execution.spec.parameters import DEVNET
from noria.execution.spec.upgrades import upgrades_of
from noria.network.joining.network_file import encode_file, encode_text, text_digest
from tests.contracts.market import key_of, market_spec

PEER = "12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA"
SEED = f"/ip4/127.0.0.1/tcp/1/p2p/{PEER}"
"""For files whose seeds nobody dials."""


def as_public(spec):
    """The same specification with a public network's kind, and so with another genesis root."""
    return dataclasses.replace(spec, extra_data=PUBLIC_KIND)


def public_chain(founders=4):
    """A public specification, and the keys of its founders' accounts."""
    spec = as_public(market_spec(founders, parameters=DEVNET, bond=DEVNET.bond_min_wei))
    keys = {key_of(number).address: key_of(number) for number in range(founders)}
    return spec, [keys[miner.address] for miner in spec.miners]


def signed_text(text, keys):
    """The file of any text, signed by `PrivateKey`s."""
    return encode_file(text, {each.address: each.sign(text_digest(text)) for each in keys})


def signed_file(spec, keys, *, serial=1, seeds=(SEED,), urls=(), rpc_urls=(), contact="", upgrades=None):
    """A file's bytes. By default, it lists the forks of `spec` after genesis as upgrades."""
    upgrades = upgrades_of(spec) if upgrades is None else upgrades
    fields = {"urls": urls, "seeds": seeds, "rpc_urls": rpc_urls, "contact": contact, "upgrades": upgrades}
    return signed_text(encode_text(spec, serial=serial, **fields), keys)


@contextmanager
def web_server(pages, tls=None):
    """Yield the URL of a server on loopback. `pages` maps a path to bytes, or to a handler's function."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            page = pages.get(self.path)
            if callable(page):
                page(self)
                return
            self.send_response(404 if page is None else 200)
            self.send_header("Content-Length", str(len(page or b"")))
            self.end_headers()
            self.wfile.write(page or b"")

        def do_CONNECT(self):
            self.do_GET()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.handle_error = lambda *_: None
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"{'http' if tls is None else 'https'}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
