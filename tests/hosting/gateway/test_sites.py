"""Static sites, which no host can alter."""

import gzip
import random

import pytest

from noria.hosting.links import HostNotReached
from noria.hosting.messages import Chunks, GetChunks, Visit
from tests.hosting.gateway.fakes import HOSTS, STRANGER

FILM = random.Random(0).randbytes(20_000)
SITE = {
    "app/index.html": b"home",
    "app/a b/index.html": b"inner",
    "app/main.JS": b"script",
    "app/empty": b"",
    "app/film.mp4": FILM,
    "noria/settings.json": b"private",
}


@pytest.fixture(autouse=True)
def site(fake):
    fake.deploy(SITE)


@pytest.mark.parametrize(
    ("target", "body", "kind"),
    [
        ("/?a=1", b"home", b"text/html; charset=utf-8"),
        ("/a%20b/", b"inner", b"text/html; charset=utf-8"),
        ("/main.JS", b"script", b"text/javascript; charset=utf-8"),
        ("/empty", b"", b"application/octet-stream"),
        pytest.param("/film.mp4", FILM, b"video/mp4", id="film"),
    ],
)
async def test_a_file_has_its_type_and_a_proof(fake, get, target, body, kind):
    response, head = await get(target), await get(target, "HEAD")
    assert (response.status, response.body, dict(response.headers)[b"content-type"]) == (200, body, kind)
    assert dict(response.headers)[b"noria-proof"].startswith(b"head=0x")
    assert (head.body, dict(head.headers)[b"content-length"]) == (b"", b"%d" % len(body))
    assert not fake.sent(Visit)


async def test_other_paths_and_methods(fake, get):
    for target in ("/../noria/settings.json", "/%2e%2e/noria/settings.json", "//a%20b", "/%ff%00", "/empty/"):
        assert (await get(target)).status == 404
    assert (await get("/a%20b?x=1")).headers[0] == (b"location", b"/a%20b/?x=1")
    assert (await get("/", "POST")).status == 405
    fake.deploy(SITE | {"app/404.html": b"lost"})
    missing = await get("/nothing", range=b"bytes=0-1")
    assert (missing.status, missing.body) == (404, b"lost")


async def test_a_tag_lasts_until_the_file_changes(fake, get):
    tag = dict((await get()).headers)[b"etag"]
    fake.deploy(SITE | {"app/new": b"new"})
    assert (await get(if_none_match=b'"other", W/' + tag)).status == 304
    fake.deploy(SITE | {"app/index.html": b"changed"})
    assert (await get(if_none_match=tag, if_range=tag, range=b"bytes=0-1")).body == b"changed"


@pytest.mark.parametrize(
    ("asked", "start", "end"),
    [(b"0-0", 0, 1), (b"4095-8192", 4095, 8193), (b"9000-", 9000, 20_000), (b"-5", 19_995, 20_000)],
)
async def test_a_range(get, asked, start, end):
    response = await get("/film.mp4", range=b"bytes=" + asked)
    assert (response.status, response.body) == (206, FILM[start:end])
    assert dict(response.headers)[b"content-range"] == b"bytes %d-%d/20000" % (start, end - 1)
    assert (await get("/film.mp4", range=b"bytes=20000-")).status == 416


async def test_no_host_can_alter_a_file_or_the_manifest(fake, get):
    liars = set(HOSTS)

    async def alter(host, body, answer):
        return Chunks((b"altered",)) if isinstance(body, GetChunks) and host in liars else answer()

    fake.spoil = alter
    assert (await get()).status == 502
    liars.remove(HOSTS[1])
    assert (await get()).body == b"home"
    liars.add(HOSTS[1])
    assert (await get("/main.JS")).status == 502
    fake.spoil = None
    for is_static in (True, False):
        fake.deploy({"app/index.html": b"altered"}, is_static, owner=STRANGER)
        assert (await get()).body == b"The hosts serve a version that the owner has not signed."


async def test_the_cache_is_bounded_and_outlives_the_hosts(fake, get):
    other = FILM[::-1]
    fake.deploy({"app/one": FILM, "app/two": other})
    for target, body, is_fetched in (
        ("/one", FILM, 1),
        ("/one", FILM, 0),
        ("/two", other, 1),
        ("/one", FILM, 1),
    ):
        fake.calls.clear()
        assert ((await get(target)).body, bool(fake.sent(GetChunks))) == (body, is_fetched)

    async def die(host, body, answer):
        raise HostNotReached("down")

    fake.spoil = die
    kept = await get("/one")
    assert (kept.body, dict(kept.headers)[b"noria-stale"]) == (FILM, b"1")
    assert (await get("/two")).status == 503


BROWSER = {"accept": b"text/html,*/*;q=0.8", "sec_fetch_dest": b"document"}
SHELL = {"app/index.html": b"shell", "app/main.js": b"script"}


@pytest.mark.parametrize(
    ("more", "status", "body"),
    [
        ({}, 200, b"shell"),
        ({"app/404.html": b"lost"}, 404, b"lost"),
        ({"app/about.html": b"about"}, 404, b"The site notes has no such file."),
        ({"app/404.html": b"lost", "app/200.html": b"found"}, 200, b"found"),
        ({"app/404.html": b"lost", "app/_redirects": b"# all\r\n/*  /index.html  200\r\n"}, 200, b"shell"),
        ({"app/404.html": b"lost", "app/_redirects": b"/* /none.html 200\n/* / 301\n\xff"}, 404, b"lost"),
    ],
)
async def test_a_single_page_application_shows_its_page_for_every_route(fake, get, more, status, body):
    fake.deploy(SHELL | more)
    for target, headers in (("/users/7?a=b.js", {}), ("/users/", BROWSER), ("/users/ada.lovelace", BROWSER)):
        response = await get(target, **headers)
        assert (response.status, response.body) == (status, body)


@pytest.mark.parametrize(
    ("target", "headers"),
    [
        ("/old.js", {}),
        ("/model.glb", {}),
        ("/report.PDF", BROWSER),
        ("/.well-known/none", BROWSER),
        ("/api/items", {"accept": b"application/json"}),
        ("/api/items", {"accept": b"*/*", "sec_fetch_dest": b"empty"}),
        ("/avatars/7", {"accept": b"image/webp,*/*;q=0.8"}),
    ],
)
async def test_a_missing_asset_never_becomes_a_page(fake, get, target, headers):
    fake.deploy(SHELL | {"app/200.html": b"found"})
    assert (await get(target, **headers)).status == 404


async def test_a_page_needs_no_suffix(fake, get):
    fake.deploy(SITE | {"app/about.html": b"about", "app/empty.html": b"other", "app/a b.html": b"other"})
    assert [(await get(target)).body for target in ("/about?a", "/empty", "/a%20b")] == [b"about", b"", b""]


async def test_text_is_compressed_for_a_visitor_who_asks_for_all_of_it(fake, get):
    text = b"let a = 1;" * 500
    fake.deploy(SITE | {"app/long.js": text})
    response = await get("/long.js", accept_encoding=b"br, gzip;q=0.5")
    headers = dict(response.headers)
    assert (gzip.decompress(response.body), headers[b"content-encoding"]) == (text, b"gzip")
    assert headers[b"vary"] == b"accept-encoding"
    assert (await get("/long.js", if_none_match=headers[b"etag"])).status == 304
    assert (await get("/long.js", if_range=headers[b"etag"], range=b"bytes=9-")).body == text
    assert (await get("/long.js", accept_encoding=b"gzip", range=b"bytes=9-")).body == text[9:]
    for refusal in (b"", b"br", b"gzip;q=0", b"gzip; q=0.000"):
        assert (await get("/long.js", accept_encoding=refusal)).body == text
    assert (await get("/film.mp4", accept_encoding=b"gzip")).body == FILM
