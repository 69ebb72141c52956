"""Large files arrive whole or visibly short, and conditions and ranges mean what they mean to nginx."""

import asyncio
import random
import shutil
import subprocess
from itertools import product

import httpx
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.hosting.gateway import sites
from noria.hosting.gateway.front import Front
from noria.hosting.gateway.settings import GatewaySettings
from noria.hosting.gateway.sites import asked_range
from noria.hosting.hosts import Hosts
from noria.hosting.messages import Chunks, GetChunks
from tests.hosting.gateway.serving import ask, exchange, front
from tests.node.networks import wait_for

DATA = random.Random(0).randbytes(100_000)
GET = b"GET /data.zip HTTP/1.1"
RANGES = [
    *(f"bytes={first}-{last}" for first, last in product(("", "0", "3", "9", "10", "9" * 18), repeat=2)),
    *("bytes=", "bytes", "lines=0-1", "BYTES=1-2", "bytes= 1 - 2 ", "bytes=a-", "bytes=1", "bytes=1-2-3"),
    *("bytes=1-2,50-", "bytes=50-,60-", "bytes=1-2,x", "bytes=--1", "bytes=+1-", "bytes=" + "9" * 30 + "-"),
]
TAGS = [None, "TAG", "W/TAG", "*", '"other"', '"other", TAG', '"otherTAG']
NGINX = """
daemon off; master_process off; pid {0}/pid; events {{}}
http {{
    access_log off; client_body_temp_path {0}; proxy_temp_path {0}; fastcgi_temp_path {0};
    uwsgi_temp_path {0}; scgi_temp_path {0};
    # After some errors, nginx closes a connection that it has promised to keep.
    keepalive_timeout 0;
    server {{ listen unix:{0}/socket; root {0}; }}
}}
"""


@pytest.fixture
async def answer(fake, monkeypatch):
    """A gateway without a cache, for which 20 kB are large."""
    monkeypatch.setattr(sites, "RESPONSE_BYTES_MAX", 20_000)
    monkeypatch.setattr(sites, "PIECE_BYTES", 10_000)
    fake.deploy({"app/data.zip": DATA, "app/ten": DATA[:10], "app/none": b""})
    hosts = Hosts(fake)
    yield sites.Gateway(hosts, 0).answer
    await hosts.close()


@pytest.mark.parametrize(
    ("asked", "part"),
    [(b"", DATA), (b"1000-", DATA[1000:]), (b"-30000", DATA[-30_000:]), (b"5-20005", DATA[5:20_006])],
    ids=["all", "resumed", "end", "middle"],
)
async def test_a_large_file_arrives_whole(answer, asked, part):
    async with front(answer) as port:
        received = await exchange(port, ask(b"Range: bytes=" + asked, line=GET))
    head, _, body = received.partition(b"\r\n\r\n")
    assert (body, b"content-length: %d\r" % len(part) in head) == (part, True)


async def test_an_altered_piece_ends_the_download_before_its_length(fake, answer):
    async def alter(host, body, honest):
        is_late = isinstance(body, GetChunks) and fake.chunks[body.ids[0]] in DATA[50_000:]
        return Chunks((b"altered",)) if is_late else honest()

    fake.spoil = alter
    async with front(answer) as port:
        head, _, body = (await exchange(port, ask(line=GET))).partition(b"\r\n\r\n")
    assert b"content-length: 100000\r" in head
    assert 0 < len(body) < len(DATA)
    assert DATA.startswith(body)


async def test_no_more_is_fetched_when_the_visitor_has_left(answer):
    sent = []

    async def receive():
        return {"type": "http.disconnect"}

    async def send(message):
        sent.append(message.get("body", b""))
        await asyncio.sleep(0)

    scope = {"type": "http", "method": "GET", "raw_path": b"/data.zip", "query_string": b""}
    scope |= {"headers": [(b"host", b"notes.localhost")], "client": ("127.0.0.1", 1)}
    await Front(answer, GatewaySettings())(scope, receive, send)
    assert b"".join(sent) == DATA[:20_000]


@given(st.text("0123456789-, =x"), st.integers(0, 100))
def test_any_range_lies_within_the_file(text, size):
    part = asked_range({b"range": b"bytes=" + text.encode()}, b"tag", size)
    assert not part or 0 <= part.start < part.stop <= size


@pytest.fixture
def nginx(tmp_path_factory):
    if not (program := shutil.which("nginx")):
        pytest.skip("nginx is not installed")
    folder = tmp_path_factory.mktemp("nginx")
    (folder / "ten").write_bytes(DATA[:10])
    (folder / "none").touch()
    (folder / "settings").write_text(NGINX.format(folder))
    with subprocess.Popen([program, "-e", "stderr", "-c", folder / "settings"]) as process:
        try:
            wait_for("nginx listens", (folder / "pid").exists, 60)
            yield httpx.AsyncHTTPTransport(uds=str(folder / "socket"))
        finally:
            process.kill()


@pytest.mark.long
async def test_conditions_and_ranges_give_the_answers_of_nginx(answer, nginx):
    cases = [{"range": each} for each in RANGES]
    cases += [
        {"if-match": one, "if-none-match": other, "range": "bytes=50-"} for one, other in product(TAGS, TAGS)
    ]
    cases += [{"if-range": each, "range": "bytes=2-"} for each in (*TAGS, "Sat, 01 Jan 2000 00:00:00 GMT")]

    async def results(client):
        found = {}
        for path in ("/ten", "/none"):
            tag = (await client.get(path)).headers["etag"]
            for method, case in product(("GET", "HEAD"), cases):
                headers = {name: value.replace("TAG", tag).strip() for name, value in case.items() if value}
                response = await client.request(method, path, headers=headers)
                content = (
                    (response.content, response.headers["content-length"]) if response.is_success else None
                )
                found[path, method, str(case)] = (
                    response.status_code,
                    response.headers.get("content-range"),
                    content,
                )
        return found

    options = {"headers": {"host": "notes.localhost"}, "trust_env": False, "timeout": 60}
    async with (
        front(answer, rate=0) as port,
        httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", **options) as ours,
        httpx.AsyncClient(base_url="http://127.0.0.1", transport=nginx, **options) as theirs,
    ):
        assert await results(ours) == await results(theirs)
