"""Copies of folders from two other hosts, of which one may be slow or lie."""

import asyncio
from contextlib import closing

import pytest

from noria.hosting import messages as wire
from noria.hosting.host import content
from noria.hosting.host.store import AppStore
from noria.network.errors import RequestRefused
from tests.hosting.list_app import list_app

FOLDER, READ = list_app()


def chunks(ids):
    return [FOLDER.manifest if each == FOLDER.id else READ(each) for each in ids]


async def honest(ids, turn):
    return chunks(ids)


async def never(ids, turn):
    await asyncio.Event().wait()


async def refuses(ids, turn):
    raise RequestRefused("this host lacks the chunk")


async def lies(ids, turn):
    return [b"wrong"]


async def late(ids, turn):
    return await (honest if turn > 3 else refuses)(ids, turn)


async def fetch(folder, *hosts):
    turns = []

    async def ask(host, body):
        turns.append(host)
        return wire.encode(wire.Chunks(tuple(await host(body.ids, turns.count(host)))))

    with closing(AppStore(folder / "app.sqlite")) as store:
        async with asyncio.timeout(60):
            found = await content.Content(store, lambda: hosts, ask).fetch(FOLDER.id)
        return store.missing(found.chunks)


@pytest.mark.parametrize("hosts", [(never, honest), (honest, never), (lies, honest), (never, late)])
async def test_one_honest_host_suffices_whatever_the_other_does(tmp_path, monkeypatch, hosts):
    monkeypatch.setattr(content, "RETRY_SECONDS", 0.01)

    assert await fetch(tmp_path, *hosts) == []


@pytest.mark.parametrize("hosts", [(), (refuses,), (lies, refuses)])
async def test_a_copy_fails_when_no_host_helps(tmp_path, hosts):
    with pytest.raises(content.ChunksMissing):
        await fetch(tmp_path, *hosts)
