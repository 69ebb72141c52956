"""A link logs one browser in at one service and gateway, and its ticket reaches no application."""

import time
from dataclasses import replace

import pytest
from starlette.responses import HTMLResponse

from noria.hosting.gateway import front
from noria.hosting.services.client.opening import (
    CannotOpen,
    VisitorLink,
    await_expiry,
    make_link,
    parse_origin,
)
from noria.hosting.services.tickets import LIFE_SECONDS, sign_ticket
from noria.primitives.errors import BadArgument
from tests.hosting.services.gateway.scene import OWNER, STRANGER, running_uvicorn

pytestmark = pytest.mark.slow


class Page:
    def __init__(self):
        self.requests = []

    async def __call__(self, scope, receive, send):
        self.requests.append(scope)
        response = HTMLResponse("<h1>private</h1>")
        for cookie in (b"noria-login=x", b" __HOST-noria-login =x", b"=noria-login=x", b"own=noria-login=1"):
            response.raw_headers.append((b"set-cookie", cookie.strip()))
        await response(scope, receive, send)


@pytest.fixture
def page():
    return Page()


async def ticket_of(scene, name="dash", key=OWNER, age=0, **changes):
    audience = replace(await scene.services.audience(name, scene.origin()), **changes)
    return sign_ticket(key, audience, time.time() - age)


async def test_a_link_becomes_a_cookie_that_no_application_sees_or_sets(start, ask, page):
    scene = await start(running_uvicorn(page), is_public=False)
    refused = await ask(scene.port)
    assert (refused.status_code, refused.text.split("\n")[-2]) == (401, "    noria app open dash")
    link = await scene.link()
    answer = await ask(scene.port, link.url.removeprefix(link.origin))
    cookie, *attributes = answer.headers["set-cookie"].split("; ")
    assert (answer.status_code, answer.headers["location"]) == (303, "/")
    assert {"HttpOnly", "SameSite=Lax", "Path=/"} < set(attributes)
    assert (answer.headers["cache-control"], answer.headers["referrer-policy"]) == ("no-store", "no-referrer")
    headers = {"cookie": f"a=1; {cookie}; noria-login=planted; b=2", "referer": link.url}
    answer = await ask(scene.port, headers=headers)
    assert (answer.text, answer.headers.get_list("set-cookie")) == ("<h1>private</h1>", ["own=noria-login=1"])
    assert answer.headers["cache-control"] == "private"
    for path in ("/.noria/other", "/%2enoria/login/", "/.noria%2fx"):
        assert (await ask(scene.port, path, headers=headers)).status_code == 404
    scene.sandbox_answer = b"HTTP/1.1 200 OK\r\nSet-Cookie: noria-login=x\r\n\r\n"
    assert "set-cookie" not in (await ask(scene.port, host="notes.localhost", headers=headers)).headers
    await ask(scene.port, link.url.removeprefix(link.origin), host="notes.localhost")
    (native,), (sandboxed,) = page.requests, scene.sandboxed
    for seen in (dict(native["headers"]), dict(sandboxed.headers)):
        assert (seen[b"cookie"], seen.get(b"referer")) == (b"a=1; b=2", None)


async def test_other_tickets_set_no_cookie_and_open_nothing(start, ask, page):
    """Attack: a stranger or another application uses a service's login.

    The host checks each ticket, which names one service and one gateway.
    """
    scene = await start(running_uvicorn(page), is_public=False)
    tickets = {
        "": 401,
        "x" * 124: 401,
        await ticket_of(scene, "wiki"): 401,
        await ticket_of(scene, gateway="another"): 401,
        await ticket_of(scene, origin="http://dash.localhost:1"): 401,
        await ticket_of(scene, age=LIFE_SECONDS + 1): 401,
        await ticket_of(scene, key=STRANGER): 403,
    }
    for ticket, status in tickets.items():
        answer = await ask(scene.port, f"/.noria/login?ticket={ticket}")
        assert (answer.status_code, answer.headers["referrer-policy"]) == (status, "no-referrer")
        assert "set-cookie" not in answer.headers
        assert not ticket or ticket not in answer.text
        assert (await ask(scene.port, headers={"cookie": f"noria-login={ticket}"})).status_code == status
    assert not page.requests


async def test_the_cookie_counts_only_for_the_visitors_own_requests(start, ask, page):
    scene = await start(running_uvicorn(page), is_public=False)
    ticket = await ticket_of(scene)
    site, destination = "sec-fetch-site", "sec-fetch-dest"
    for method, headers, status in (
        ("POST", {"origin": scene.origin(), site: "same-origin"}, 200),
        ("POST", {"origin": "null", site: "same-origin"}, 200),
        ("GET", {site: "cross-site", destination: "document"}, 200),
        ("GET", {site: "none"}, 200),
        ("POST", {"origin": "null"}, 401),
        ("GET", {"origin": scene.origin("wiki")}, 401),
        ("POST", {site: "same-site", destination: "document"}, 401),
        ("GET", {site: "same-site", destination: "iframe"}, 401),
        ("GET", {site: "same-origin", "service-worker": "script"}, 401),
    ):
        answer = await ask(scene.port, "/", method, headers=headers | {"cookie": f"noria-login={ticket}"})
        assert answer.status_code == status, headers
    framed = await ask(scene.port, f"/.noria/login?ticket={ticket}", headers={site: "same-site"})
    assert framed.status_code == 403


async def test_a_shared_domain_takes_logins_only_over_https(start, ask, page):
    scene = await start(running_uvicorn(page), is_public=False, domain="apps.localhost", proxy=("127.0.0.1",))
    host = "dash.apps.localhost"
    for scheme, statuses in (("http", (403, 401, 401)), ("https", (303, 200, 401))):
        ticket = await ticket_of(scene, origin=f"{scheme}://{host}")
        proxied = {"x-forwarded-proto": scheme}
        login = await ask(scene.port, f"/.noria/login?ticket={ticket}", host=host, headers=proxied)
        visits = [
            await ask(scene.port, host=host, headers=proxied | {"cookie": f"{name}={ticket}"})
            for name in ("__Host-noria-login", "noria-login")
        ]
        assert tuple(each.status_code for each in (login, *visits)) == statuses
    assert login.headers["set-cookie"].startswith("__Host-noria-login=")
    assert login.headers["set-cookie"].endswith("; Secure")
    assert f"noria app open dash --via https://{host}\n" in visits[1].text


@pytest.mark.long
async def test_only_an_accepted_login_lifts_the_rate_limit(start, ask, page, monkeypatch):
    monkeypatch.setattr(front, "BURST_SECONDS", 10)
    scene = await start(running_uvicorn(page), rate=1)
    for key, expected in ((OWNER, {200}), (STRANGER, {200, 429})):
        headers = {"cookie": f"noria-login={await ticket_of(scene, key=key)}"}
        await ask(scene.port, headers=headers)
        path = "/.noria/gateway"
        assert {(await ask(scene.port, path, headers=headers)).status_code for _ in range(30)} == expected


async def test_a_link_is_made_only_for_a_wallet_that_may_visit(start, ask, page):
    scene = await start(running_uvicorn(page), is_public=False)
    with pytest.raises(CannotOpen, match="only members may visit"):
        await scene.link(key=STRANGER)
    shared = await make_link(scene.services, OWNER, "dash", scene.origin(), is_shared=True)
    assert (await ask(scene.port, shared.url.removeprefix(shared.origin))).status_code == 303
    assert shared.url not in repr(shared)
    with pytest.raises(CannotOpen, match="use HTTPS"):
        await make_link(scene.services, OWNER, "dash", "http://dash.apps.localhost", is_shared=True)
    with pytest.raises(CannotOpen, match="no native service at a gateway"):
        await make_link(
            scene.services, OWNER, "dash", f"http://dash.localhost:{scene.server_port}", is_shared=True
        )
    scene.is_public = True
    assert await scene.link(key=STRANGER) == VisitorLink(scene.origin(), scene.origin())
    await await_expiry(replace(shared, expiry=int(time.time())))


def test_an_address_becomes_an_origin():
    assert parse_origin("HTTPS://Dash.Apps.localhost:443/") == "https://dash.apps.localhost"
    for url in (
        "dash.localhost",
        "http://dash.localhost/page",
        "http://a@dash.localhost",
        "http://localhost:99999",
    ):
        with pytest.raises(BadArgument):
            parse_origin(url)
