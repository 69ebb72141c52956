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
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from importlib.metadata import PathDistribution
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import rattler
from rattler import exceptions
from rattler.networking import Client, RetryMiddleware
from rattler.package_streaming import PackageArchive

READERS_MAX = 6
"""Each may hold a whole archive on the disk, if its server sends no ranges."""
READ_ATTEMPTS = 3
METADATA = re.compile(
    r"(?P<folder>(?:lib/python[^/]+/)?site-packages/[^/]+\.(?:dist-info|egg-info|egg/EGG-INFO))"
    r"(?:/(?P<file>METADATA|PKG-INFO|requires\.txt))?"
)
PIN = re.compile(r"(?P<name>[\w.-]+)==?(?P<version>[\w.+!]+)(?P<build>=[\w.+]+)?")
INTERPRETERS = ("python", "r-base")
INCIDENTAL = re.compile(
    # What conda adds to an environment by itself, and the parts into which Anaconda divides its builds.
    r"pip|setuptools|wheel|certifi|_.*|anaconda|blas|intel-openmp|mkl(-service|_fft|_random)?|numpy-base"
    # What only Windows and macOS have.
    r"|vc|vc14_runtime|vcomp14|vs20\d\d_runtime|ucrt|icc_rt|m2w64-.*|msys2-conda-epoch|libwinpthread|winpty"
    r"|pywin32(-ctypes)?|pywinpty|win_inet_pton|wincertstore|pyreadline3?|(console|powershell)_shortcut"
    r"|appnope|python\.app|pyobjc-.*|libcxx|libgfortran"
)
Records = list[rattler.RepoDataRecord]


async def records_for(request: dict[str, Any]) -> Records:
    """Return the solution, or for an explicit lock all builds of its packages."""
    # A client's timeout would limit a whole download, and not silence. The caller limits this process.
    gateway = rattler.Gateway(client=Client([RetryMiddleware(2)]))
    channels = [rattler.Channel(url) for url in request["channels"]]
    subdirs = request["subdirs"]
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString(build)
        )
        for name, version, build in request["system"]
    ]

    async def builds_of(names: list[str]) -> Records:
        # A related channel would be one that the user has not named.
        found = await gateway.query(
            channels,
            subdirs,
            names,
            recursive=False,
            channel_relations="disabled",
            package_format_selection=rattler.PackageFormatSelection.BOTH,
        )
        return [record for records in found for record in records]

    async def solve(specs: list[str]) -> Records:
        # The priority and pip are as in conda's own defaults.
        return await rattler.solve(
            channels,
            list(map(rattler.MatchSpec, specs)),
            gateway,
            subdirs,
            virtual_packages=system,
            channel_priority=rattler.ChannelPriority.Flexible,
            channel_relations="disabled",
            add_pip_as_python_dependency=True,
        )

    if request["is_explicit"]:
        return await builds_of(request["specs"])
    try:
        return await solve(request["specs"])
    except exceptions.SolverError as error:
        pins = list(filter(None, map(PIN.fullmatch, request["specs"])))
        # Without their builds, packages that need a newer driver could become those for the CPU.
        lacks_driver = "__cuda" in str(error) and any(name == "__cuda" for name, *_ in request["system"])
        if lacks_driver or not pins or not request["may_change"]:
            raise
    builds = await builds_of([pin["name"] for pin in pins])
    return await solve_nearest(request["specs"], builds, solve, may_move=request["may_change"] == "versions")


async def solve_nearest(
    specs: list[str], builds: Records, solve: Callable[[list[str]], Awaitable[Records]], *, may_move: bool
) -> Records:
    """Solve pins that were written for other channels or another system, with as few changes as it can.

    Each pin has its `choices`. A conflict moves the libraries that it mentions to their next choice. Only if
    it mentions none does another package move, and that one returns in the end if it can.
    """
    by_name = defaultdict(list)
    for record in builds:
        by_name[record.name.normalized].append(record)
    needs = {
        name: {each.split()[0] for one in some for each in one.depends} for name, some in by_name.items()
    }
    needed = set[str]().union(*needs.values()).difference(INTERPRETERS)
    pins = {pin["name"].lower(): pin for pin in map(PIN.fullmatch, specs) if pin}
    libraries = {name for name in needed & needs.keys() if needs[name].isdisjoint(INTERPRETERS)}
    libraries.update(filter(INCIDENTAL.fullmatch, pins))
    left = {n: choices(pin, by_name[n], may_move, n in libraries) for n, pin in pins.items()}
    others = [spec for spec in specs if not PIN.fullmatch(spec)]
    moved: dict[str, str] = {}

    async def attempt(**other: str) -> Records:
        return await solve(
            [*others, *filter(None, ({n: some[0] for n, some in left.items()} | other).values())]
        )

    while True:
        try:
            records = await attempt()
            break
        except exceptions.SolverError as error:
            words = dict.fromkeys(re.findall(r"[\w.+-]+(?= )", str(error)))
            movable = [name for name in words if len(left.get(name, ())) > 1]
            if with_build := [n for n, pin in pins.items() if pin["build"] and left[n][0] == pin[0]]:
                movable = [name for name in with_build if len(left[name]) > 1] or movable
            elif libraries.isdisjoint(movable):
                moved |= {name: left[name][0] for name in movable}
            else:
                movable = [name for name in movable if name in libraries]
            if not movable:
                raise
            for name in movable:
                del left[name][0]
    for name, exact in moved.items():
        with suppress(exceptions.SolverError):
            records = await attempt(**{name: exact})
            left[name] = [exact]
    return records


def choices(pin: re.Match[str], builds: Records, may_move: bool, is_library: bool) -> list[str]:
    """Return what may stand for a pin, the nearest first. An empty text leaves the package out.

    A package that the user's code may call keeps the first two numbers of its version. A library, which is
    there because others need it, may take any version.
    """
    name, version = pin["name"], pin["version"]
    wanted = (
        [pin[0], f"{name}=={version}"] if pin["build"] else [f"{name}=={version}" if may_move else pin[0]]
    )
    series = [f"{name}={'.'.join(version.split('.')[:2])}"] if may_move else []
    is_free = may_move and is_library
    found = [
        one
        for one in (*wanted, *series, *[name] * is_free)
        if any(map(rattler.MatchSpec(one).matches, builds))
    ]
    return [*found, ""] if is_free else found or wanted[-1:]


def changes_of(specs: list[str], records: Records) -> list[tuple[str, str, str]]:
    """Return the name and the version of each pin that a solution does not meet, and the version there."""
    found = {each.name.normalized: each for each in records}
    changes = []
    for pin in filter(None, map(PIN.fullmatch, specs)):
        record = found.get(pin["name"].lower())
        if record is None or not rattler.MatchSpec(pin[0]).matches(record):
            is_same = record is not None and record.version == rattler.Version(pin["version"])
            changes.append(
                (
                    pin["name"],
                    pin["version"],
                    pin["version"] if is_same else str((record and record.version) or ""),
                )
            )
    return changes


async def distributions_in(url: str) -> list[dict[str, Any]]:
    """Return what pip would see of an archive. Its name cannot tell: ``pytorch`` installs ``torch``."""
    archive = await PackageArchive.from_url(Client([RetryMiddleware(2)]), url)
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


def pixi_packages(text: str, subdir: str) -> dict[str, Any]:
    """Return the kind, location and SHA-256 of each package in a lock's default environment, or a problem."""
    with TemporaryDirectory() as folder:
        (path := Path(folder, "pixi.lock")).write_text(text, "utf-8")
        try:
            environment = rattler.LockFile.from_path(path).default_environment()
        except exceptions.ParseCondaLockError as error:
            return {"kind": "spec", "problem": str(error)}
    platforms = (
        [each for each in environment.platforms() if str(each.subdir) == subdir] if environment else []
    )
    found = []
    for each in environment.packages(platforms[0]) or () if environment and platforms else ():
        sha256 = b""
        # The library raises this for a package without hashes, such as a local one.
        with suppress(AttributeError):
            sha256 = (each.hashes and each.hashes.sha256) or b""
        found.append((isinstance(each, rattler.PypiLockedPackage), each.location, sha256.hex()))
    return {"locked": found}


def answer(request: dict[str, Any]) -> dict[str, Any]:
    """Return the archives, or the kind and the text of a problem."""
    if "pixi" in request:
        return pixi_packages(request["pixi"], request["subdir"])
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
        base = each.url.rsplit("/", 2)[0]
        # A channel may keep its archives elsewhere. Its own URL in a record has no password.
        place = urls.index(f"{base}/" if f"{base}/" in urls else each.channel or "")
        path = f"{each.subdir}/{each.file_name}"
        archives.append((place, path, (each.sha256 or b"").hex(), (each.md5 or b"").hex()))
    readable = [each.url for each in records if request["reads_metadata"] and needs_python(each)]
    changes = changes_of(request["specs"], records) if request["may_change"] else []
    return {"archives": archives, "changes": changes, **asyncio.run(distributions_of(readable))}


if __name__ == "__main__":
    asked = json.load(sys.stdin)
    # The program that waits for this one may be killed.
    signal.alarm(asked["seconds"])
    print(json.dumps(answer(asked)), flush=True)
    # The library's threads may crash while the interpreter ends.
    os._exit(0)
