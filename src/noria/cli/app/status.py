"""``noria app status``, ``list``, ``logs`` and ``get``: the commands that look at an application."""

from __future__ import annotations

import re
import sys
from dataclasses import asdict
from typing import Annotated
from urllib.parse import quote

import typer

from noria.cli.app.descriptions import dates, money_fields, paid_for, show_bytes
from noria.cli.app.options import NameArgument
from noria.cli.shared import render
from noria.cli.shared.command import command
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, connected
from noria.cli.shared.output import Output, note, warn
from noria.cli.shared.render import Column
from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.client.lease import find_app
from noria.hosting.client.visiting import (
    AppStatus,
    address_of,
    apps_of,
    open_gateway,
    open_links,
    read_status,
)
from noria.hosting.http_messages import HttpRequest
from noria.hosting.hub import money
from noria.hosting.hub.views import App, State
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, short_amount
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import one_line
from noria.primitives.times import format_time
from noria.work.results.decode import printable

app = typer.Typer()


@command(app, examples=["noria app status notes"])
async def status(name: NameArgument, node: NodeOption = None) -> Output:
    """Show an application's hosts, version, state size and money."""
    async with connected(node) as access, open_links(access) as links:
        record = await find_app(access, name)
        url = await address_of(access, name)
        fields = {
            **money_fields(record),
            "owner": checksum_address(record.owner),
            "state": record.state.name.lower(),
        }
        if record.state != State.OPEN:
            return Output(f"{name} is {_standing(record)}", fields)
        found = await read_status(links, record)
    if found.working < 3:
        advice = ", so writes may fail: run `noria app backup`" if found.working < 2 else ""
        warn(f"only {found.working} of three hosts work{advice}")
    fields |= {
        "url": url,
        "version": found.version,
        "versions": found.versions,
        "hosts": {checksum_address(host): asdict(each) for host, each in found.hosts.items()},
        "state_bytes": found.state_bytes,
    }
    return Output(_describe(record, url, found), fields)


@command(app, examples=["noria app list"])
async def list_apps(*, node: NodeOption = None, keys: KeyOptions) -> Output:
    """List your applications and their money."""
    owner = keys.key(create=True).address
    async with connected(node) as access:
        found = await apps_of(access, owner)
    cells = [(each.name, short_amount(each.escrow), _standing(each)) for each in found]
    text = render.table([Column(), Column(width=12, right=True), Column()], cells)
    rows = [{**money_fields(each), "state": each.state.name.lower()} for each in found]
    return Output(text or f"{checksum_address(owner)} has no applications", {"applications": rows})


@command(app, examples=["noria app logs notes"])
async def logs(*, name: NameArgument, node: NodeOption = None, keys: KeyOptions) -> Output:
    """Show the last lines that the application has logged on its hosts."""
    key = keys.key()
    async with connected(node) as access, HostedApp.open(access, key, name, note) as hosted:
        entries = [(time, data.decode(errors="replace")) for time, data in await hosted.logs()]
    lines = [
        f"{format_time(min(time, 1 << 36))} {line}"
        for time, text in entries
        for line in printable(text).splitlines()
    ]
    return Output("\n".join(lines), {"entries": [{"time": time, "text": text} for time, text in entries]})


@command(app, examples=["noria app get notes", "noria app get notes /login -i -d 'name=ada&password=secret'"])
async def get(
    name: NameArgument,
    path: Annotated[str, typer.Argument(help="The path and the query.")] = "/",
    data: Annotated[
        str | None, typer.Option("--data", "-d", help="The request's body, by default a form.")
    ] = None,
    method: Annotated[
        str | None,
        typer.Option("--method", "-X", help="The HTTP method.", show_default="GET, or POST with --data"),
    ] = None,
    header: Annotated[
        list[str] | None, typer.Option("--header", "-H", help="A header, as 'Name: value'. May be repeated.")
    ] = None,
    include: Annotated[
        bool, typer.Option("--include", "-i", help="Also print the status and the headers.")
    ] = False,
    node: NodeOption = None,
) -> None:
    """Send a request without a gateway, and check the hosts' signatures.

    The exit code is 1 if the response's status is 400 or more.
    """
    request = _parse_request(name, path, data, method, header)
    async with connected(node) as access, open_gateway(access) as gateway:
        response = await gateway.answer(request)
        head = [b"HTTP/1.1 %d" % response.status, *map(b": ".join, response.headers), b"", b""]
        show_bytes(b"\n".join(head) * include + response.body, sys.stdout)
        for fetch in response.rest:
            show_bytes(await fetch(), sys.stdout)
    if response.status >= 400:
        raise OperationError(f"{name} has answered with the status {response.status}")


def _standing(record: App) -> str:
    if record.state == State.CLOSING:
        return f"closed; `noria app close {record.name}` returns the rest of its escrow"
    return paid_for(record) if record.state == State.OPEN else "closed and refunded"


def _parse_request(
    name: str, path: str, data: str | None, method: str | None, header: list[str] | None
) -> HttpRequest:
    method = (method or ("GET" if data is None else "POST")).upper()
    body = (data or "").encode(errors="surrogateescape")
    headers = {b"host": f"{name}.localhost".encode()}
    if data is not None:
        headers[b"content-type"] = b"application/x-www-form-urlencoded"
    for line in header or ():
        if not (
            match := re.fullmatch(r"(?ai)(?!content-length:|transfer-encoding:)([\w-]+): *([ -~]*)", line)
        ):
            raise BadArgument(
                f"--header {line!r:.50} must have the form 'Name: value', and cannot frame the body"
            )
        headers[match[1].lower().encode()] = match[2].encode()
    if not re.fullmatch("[A-Z]+", method):
        raise BadArgument(f"--method {method!r:.50} is not a word such as PUT")
    target = quote("/" + path.removeprefix("/"), safe="/?&=%:+,;@", errors="surrogateescape").encode()
    return HttpRequest(name, method, target, [*headers.items()], body)


def _describe(record: App, url: str | None, found: AppStatus) -> str:
    version = f"version {found.version}" if found.version else "no version known"
    rows = [("owner", checksum_address(record.owner))]
    for host, each in found.hosts.items():
        rows.append(("host", one_line(f"{checksum_address(host)} {each.role}: {each.problem or 'answers'}")))
    rows += [
        ("versions", ", ".join(map(str, found.versions)) or "none"),
        ("state", "unknown" if found.state_bytes is None else f"{found.state_bytes:,} bytes"),
        ("rent", f"{exact_amount(money.daily_rent(record.price))} a day"),
        ("use", f"at most {exact_amount(record.use)} a day"),
    ]
    return f"{url or record.name}   {version}, {paid_for(record)}\n{render.fields(rows)}\n{dates(record)}"
