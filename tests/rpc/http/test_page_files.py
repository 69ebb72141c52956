"""The files of the web pages, their headers, and who may fetch them."""

import pytest
from websockets.asyncio.client import connect

from noria.rpc.http.app import FOLDER
from noria.rpc.http.origins import is_local_client, is_own_origin
from tests.rpc.conftest import Ws

HTML = {"accept": "text/html,*/*"}


async def test_browsers_get_the_index_and_programs_an_empty_answer(server, http):
    assert (await http.get(server.http_url)).content == b""
    page = await http.get(server.http_url, headers=HTML)
    assert page.content == (FOLDER / "index.html").read_bytes()
    assert set(page.headers["content-security-policy"].split("; ")) >= {
        "default-src 'none'",
        "script-src 'self'",
        f"connect-src 'self' {server.websocket_url}",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
    }
    assert page.headers["x-content-type-options"] == "nosniff"
    assert page.headers["cross-origin-resource-policy"] == "same-origin"
    head = await http.head(server.http_url, headers=HTML)
    assert (head.content, head.headers["etag"]) == (b"", page.headers["etag"])


@pytest.mark.long
@pytest.mark.parametrize(("accepted", "encoding"), [("br, gzip", "gzip"), ("gzip;q=0", None), ("", None)])
async def test_every_file_is_served_unchanged_and_only_once(server, http, accepted, encoding):
    tag = ""
    for path in FOLDER.rglob("*.*"):
        url = f"{server.http_url}/{path.relative_to(FOLDER)}"
        first = await http.get(url, headers={"accept-encoding": accepted, "if-none-match": tag})
        assert (first.content, first.headers.get("content-encoding")) == (path.read_bytes(), encoding)
        tag = first.headers["etag"]
        assert (await http.get(url, headers={"if-none-match": tag})).status_code == 304
    assert tag


async def test_other_paths_hosts_and_origins_get_no_file(server, serve, http):
    for path in ("/missing.js", "/%2e%2e/app.py", "/views", "/main.js%00"):
        assert (await http.get(server.http_url + path, headers=HTML)).status_code == 404
    for headers, status in (({"host": "other.test"}, 400), ({"origin": "http://other.test"}, 403)):
        assert (await http.get(server.http_url, headers=HTML | headers)).status_code == status
    async with serve(allowed_hosts=("*",)) as any_host:
        assert (await http.get(any_host.http_url, headers=HTML | {"host": "a; img-src *"})).status_code == 400


async def test_the_pages_connect_under_any_address_of_their_server(serve):
    async with (
        serve(host="127.0.0.2") as server,
        connect(server.websocket_url, origin=server.http_url, proxy=None) as socket,
    ):
        assert (await Ws(socket)("noria_server"))["kind"] == "dev"
    assert not is_own_origin({"headers": [(b"host", b"a:1"), (b"origin", b"http://a:2")]})


@pytest.mark.parametrize(
    ("client", "is_local"), [("127.0.0.1", True), ("192.0.2.1", True), ("192.0.2.2", False)]
)
def test_only_this_machine_is_local(client, is_local):
    assert is_local_client({"client": (client, 5), "server": ("192.0.2.1", 6), "headers": []}) is is_local
