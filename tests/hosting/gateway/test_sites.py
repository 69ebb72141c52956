"""Static sites, which no host can alter."""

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
