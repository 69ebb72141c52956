"""A script that asks py-rattler. It reads a request in JSON, and prints the archives or a problem.

In a process of its own, the solver can be stopped at any time, meets no running event loop, and leaves
neither threads nor its memory in the user's program. It imports nothing of Noria.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from typing import Any

import rattler
from rattler import exceptions
from rattler.networking import Client, RetryMiddleware

SILENCE_SECONDS = 120


async def records_for(request: dict[str, Any]) -> list[rattler.RepoDataRecord]:
    """Return the solution, or for an explicit lock all builds of its packages."""
    gateway = rattler.Gateway(client=Client([RetryMiddleware(2)], timeout=SILENCE_SECONDS))
    channels = [rattler.Channel(url) for url in request["channels"]]
    specs = [rattler.MatchSpec(spec) for spec in request["specs"]]
    subdirs = request["subdirs"]
    # A related channel would be one that the user has not named.
    if request["is_explicit"]:
        found = await gateway.query(
            channels,
            subdirs,
            specs,
            recursive=False,
            channel_relations="disabled",
            package_format_selection=rattler.PackageFormatSelection.BOTH,
        )
        return [record for records in found for record in records]
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString(build)
        )
        for name, version, build in request["system"]
    ]
    # The priority and pip are as in conda's own defaults.
    return await rattler.solve(
        channels,
        specs,
        gateway,
        subdirs,
        virtual_packages=system,
        channel_priority=rattler.ChannelPriority.Flexible,
        channel_relations="disabled",
        add_pip_as_python_dependency=True,
    )


def answer(request: dict[str, Any]) -> dict[str, Any]:
    """Return the archives, or the kind and the text of a problem."""
    for spec in request["specs"]:
        try:
            rattler.MatchSpec(spec)
        except exceptions.InvalidMatchSpecError as error:
            return {"kind": "spec", "problem": f"{spec!r:.100} ({str(error).splitlines()[0]:.200})"}
    try:
        records = asyncio.run(records_for(request))
    except exceptions.SolverError as error:
        return {"kind": "conflict", "problem": str(error)}
    except (exceptions.GatewayError, exceptions.FetchRepoDataError) as error:
        return {"kind": "channel", "problem": str(error)}
    # The library writes a channel's URL in its own way.
    urls = [rattler.Channel(url).base_url for url in request["channels"]]
    archives = []
    for each in records:
        base, subdir, file = each.url.rsplit("/", 2)
        # A channel may keep its archives elsewhere. Its own URL in a record has no password.
        place = urls.index(f"{base}/" if f"{base}/" in urls else each.channel or "")
        archives.append((place, f"{subdir}/{file}", (each.sha256 or b"").hex(), (each.md5 or b"").hex()))
    return {"archives": archives}


if __name__ == "__main__":
    asked = json.load(sys.stdin)
    # The program that waits for this one may be killed.
    signal.alarm(asked["seconds"])
    print(json.dumps(answer(asked)), flush=True)
    # The library's threads may crash while the interpreter ends.
    os._exit(0)
