"""A script that asks py-rattler. It reads a request in JSON, and prints the archives or a problem.

In a process of its own, the solver can be stopped at any time, meets no running event loop, and leaves
neither threads nor its memory in the user's program. It imports nothing of Noria.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import sys
from contextlib import suppress
from importlib.metadata import PathDistribution
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import rattler
from rattler import exceptions
from rattler.networking import Client, RetryMiddleware
from rattler.package_streaming import PackageArchive

SILENCE_SECONDS = 120
READERS_MAX = 6
"""Each may hold a whole archive on the disk, if its server sends no ranges."""
READ_ATTEMPTS = 3
METADATA = re.compile(
    r"(?P<folder>(?:lib/python[^/]+/)?site-packages/[^/]+\.(?:dist-info|egg-info|egg/EGG-INFO))"
    r"(?:/(?P<file>METADATA|PKG-INFO|requires\.txt))?"
)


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


async def distributions_in(url: str) -> list[dict[str, Any]]:
    """Return what pip would see of an archive. Its name cannot tell: ``pytorch`` installs ``torch``."""
    archive = await PackageArchive.from_url(Client([RetryMiddleware(2)], timeout=SILENCE_SECONDS), url)
    listing = await archive.read_file("info/paths.json")
    # Very old archives have no such list.
    paths = [one["_path"] for one in json.loads(listing)["paths"]] if listing else await archive.list_files()
    matches = list(filter(None, map(METADATA.fullmatch, paths)))
    contents = await archive.read_files(each[0] for each in matches) if matches else {}
    found = []
    for name in {each["folder"] for each in matches}:
        with TemporaryDirectory() as folder:
            for each in matches:
                if each["folder"] == name:
                    text = (contents[each[0]] or b"").decode(errors="replace")
                    Path(folder, each["file"] or "PKG-INFO").write_text(text, "utf-8")
            if not any(Path(folder, file).exists() for file in ("METADATA", "PKG-INFO")):
                continue
            one = PathDistribution(Path(folder))
            facts = {key: one.metadata.get_all(key, [""])[0] for key in ("name", "version")}
            found.append({**facts, "requires": one.requires or []})
    return found


async def distributions_of(urls: list[str]) -> dict[str, Any]:
    """Return the Python distributions in these archives, or a problem."""
    turn = asyncio.Semaphore(READERS_MAX)

    async def read(url: str) -> list[dict[str, Any]]:
        async with turn:
            for _ in range(READ_ATTEMPTS - 1):
                with suppress(OSError):
                    return await distributions_in(url)
            return await distributions_in(url)

    try:
        found = await asyncio.gather(*map(read, urls))
    except OSError as error:
        return {"kind": "channel", "problem": str(error)}
    return {"distributions": [one for some in found for one in some]}


def needs_python(record: rattler.RepoDataRecord) -> bool:
    """Return whether a package may have Python distributions. Reading the others would only cost time."""
    return any(re.match(r"python(_abi)?(?![\w.-])", each) for each in record.depends)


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
    readable = [each.url for each in records if request["reads_metadata"] and needs_python(each)]
    return {"archives": archives, **asyncio.run(distributions_of(readable))}


if __name__ == "__main__":
    asked = json.load(sys.stdin)
    # The program that waits for this one may be killed.
    signal.alarm(asked["seconds"])
    print(json.dumps(answer(asked)), flush=True)
    # The library's threads may crash while the interpreter ends.
    os._exit(0)
