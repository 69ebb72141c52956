"""``noria app status``, ``list``, ``logs`` and ``get``: the commands that look at an application."""

from __future__ import annotations

import asyncio
import re
import sys
from typing import Annotated
from urllib.parse import quote

import typer

from noria.cli.app.session import (
    NameArgument,
    address_of,
    dates,
    linked,
    money_fields,
    paid_for,
    session,
    show_bytes,
)
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, connected
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import show, warn
from noria.hosting.client.lease import find_app
from noria.hosting.client.owner import Owner
from noria.hosting.gateway.sites import Gateway
from noria.hosting.hosts import Hosts
from noria.hosting.http_messages import HttpRequest
from noria.hosting.hub import money
from noria.hosting.hub.views import PAGE, App, State, read_app, read_name_count, read_named
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, short_amount
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import one_line
from noria.primitives.times import format_time
from noria.work.results.decode import printable

app = typer.Typer()


@app.command(epilog=examples("noria app status notes"))
def status(name: NameArgument, node: NodeOption = None, json_output: JsonOption = False) -> None:
    """Show an application's hosts, version, state size and money."""

    async def run() -> None:
        async with linked(node) as (access, links):
            record = await find_app(access, name)
            url = await address_of(access, name)
            fields = {
                **money_fields(record),
                "owner": checksum_address(record.owner),
                "state": record.state.name.lower(),
            }
            if record.state != State.OPEN:
                return show(json_output, f"{name} is {_standing(record)}", **fields)
            survey = await (owner := Owner(links, record)).survey()
        members = survey.confirmed.head.members if survey.confirmed else ()
        hosts = {}
        for host in record.hosts:
            role = "not a member yet" if host not in members else "leader" if host == members[0] else "member"
            problem = survey.faults.get(host) or survey.answers[host].problem
            hosts[checksum_address(host)] = {
                "role": role,
                "answers": host in survey.answers,
                "problem": problem,
            }
        if (working := len(survey.answers.keys() & members)) < 3:
            warn(
                f"only {working} of three hosts work"
                + ", so writes may fail: run `noria app backup`" * (working < 2)
            )
        number = survey.update.number if survey.update else None
        kept = [each.number for each in owner.versions(survey)]
        size = max((each.state_bytes for each in survey.answers.values()), default=None)
        lines = [
            f"{url or name}   {f'version {number}' if number else 'no version known'}, {paid_for(record)}",
            f"owner     {fields['owner']}",
            *(
                "host      " + one_line(f"{host} {each['role']}: {each['problem'] or 'answers'}")
                for host, each in hosts.items()
            ),
            f"versions  {', '.join(map(str, kept)) or 'none'}",
            f"state     {'unknown' if size is None else f'{size:,} bytes'}",
            f"rent      {exact_amount(money.daily_rent(record.price))} a day",
            f"use       at most {exact_amount(record.use)} a day",
            dates(record),
        ]
        return show(
            json_output,
            "\n".join(lines),
            **fields,
            url=url,
            version=number,
            versions=kept,
            hosts=hosts,
            state_bytes=size,
        )

    asyncio.run(run())


@app.command(epilog=examples("noria app list"))
@with_groups
def list_apps(*, node: NodeOption = None, keys: KeyOptions, json_output: JsonOption = False) -> None:
    """List your applications and their money."""
    owner = keys.key(create=True).address

    async def run() -> list[App]:
        async with connected(node) as access:
            pages = range(0, await read_name_count(access, owner), PAGE)
            ids = [each for first in pages for each in await read_named(access, owner, first)]
            return [found for each in ids if (found := await read_app(access, each))]

    found = asyncio.run(run())
    width = max((len(each.name) for each in found), default=0)
    lines = [f"{each.name:{width}}  {short_amount(each.escrow):>12}  {_standing(each)}" for each in found]
    rows = [{**money_fields(each), "state": each.state.name.lower()} for each in found]
    show(json_output, "\n".join(lines) or f"{checksum_address(owner)} has no applications", applications=rows)


@app.command(epilog=examples("noria app logs notes"))
@with_groups
def logs(*, name: NameArgument, node: NodeOption = None, keys: KeyOptions) -> None:
    """Show the last lines that the application has logged on its hosts."""
    key = keys.key()

    async def run() -> None:
        async with session(name, node, key) as now:
            record = await now.lease.read()
            entries, faults = await Owner(now.links, record, key).logs()
        if len(faults) == len(record.hosts):
            raise OperationError(f"no host gives its log: see `noria app status {name}`")
        for host, fault in faults.items():
            warn(f"the log of {checksum_address(host)} is missing: {fault}")
        for time, text in entries:
            for line in printable(text.decode(errors="replace")).splitlines():
                print(format_time(min(time, 1 << 36)), line)

    asyncio.run(run())


@app.command(
    epilog=examples("noria app get notes", "noria app get notes /login -i -d 'name=ada&password=secret'")
)
def get(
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

    async def run() -> int:
        async with linked(node) as (_, links):
            hosts = Hosts(links)
            try:
                response = await Gateway(hosts).answer(
                    HttpRequest(name, method, target, [*headers.items()], body)
                )
                head = [b"HTTP/1.1 %d" % response.status, *map(b": ".join, response.headers), b"", b""]
                show_bytes(b"\n".join(head) * include + response.body, sys.stdout)
                for fetch in response.rest:
                    show_bytes(await fetch(), sys.stdout)
                return response.status
            finally:
                await hosts.close()

    if (code := asyncio.run(run())) >= 400:
        raise OperationError(f"{name} has answered with the status {code}")


def _standing(record: App) -> str:
    if record.state == State.CLOSING:
        return f"closed; `noria app close {record.name}` returns the rest of its escrow"
    return paid_for(record) if record.state == State.OPEN else "closed and refunded"
