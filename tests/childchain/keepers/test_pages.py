"""A kept batch arrives in pages that a slow line can carry, from nodes that may lie, fail or be old."""

import asyncio
import random
from contextlib import suppress

import pytest

from noria._core import InvalidProof
from noria.childchain.replica import kept_pages
from noria.childchain.replica.kept_pages import KeptDownload, _split_page, answer_page
from noria.network.state import sources
from noria.primitives.hexes import format_data
from tests.childchain.keepers.shop import call_method, proposal_of, silent

pytestmark = pytest.mark.long
PAGE_BYTES = 200


@pytest.fixture
async def proposal(lone, monkeypatch):
    """Commit a batch of 30 blocks, which has several pages."""
    monkeypatch.setattr(kept_pages, "PAGE_BYTES", PAGE_BYTES)
    monkeypatch.setattr(sources, "PACE_SECONDS", 0.001)
    proposal = proposal_of(*await (await lone.thief()).draft(blocks=30))
    await lone.commit_kept(proposal, [await lone.ask_to_sign(0, proposal)])
    return proposal


def offer(shop, **nodes):
    """Put these nodes in the keeper's place."""
    shop.directory.nodes = nodes
    shop.directory.given = [shop.directory.named(name) for name in nodes]


def honest(shop, answers):
    async def ask(method, *params, kind):
        answers.append(await call_method(shop.keepers[0], method, *params, kind=kind))
        return answers[-1]

    return ask


async def test_pages_are_small_and_neither_silent_nodes_nor_liars_stop_them(lone, proposal, monkeypatch):
    monkeypatch.setattr(sources, "QUICK_SECONDS", 0.02)
    lies = []

    def lying(change):
        async def ask(method, n, root, first, *, kind):
            lies.append(first)
            return format_data(change(first))

        return ask

    def tiny(first):
        with monkeypatch.context() as patch:
            patch.setattr(kept_pages, "PAGE_BYTES", 1)
            return answer_page(proposal.blocks, first)

    shifted = lying(lambda first: answer_page(proposal.blocks, first + 1))
    offer(lone, silent=silent, tiny=lying(tiny), shifted=shifted, honest=honest(lone, answers := []))
    replica = await lone.replica("watcher")
    assert (replica.safe.hash, lies) == (proposal.batch.last_hash, [0, 0])
    assert len(answers) > 5
    assert max(map(len, answers)) // 2 < 2 * PAGE_BYTES + 400 < len(proposal.blocks)


@pytest.mark.parametrize("failure", ["lacks them", "too slow"])
async def test_a_download_continues_where_it_has_failed(lone, proposal, monkeypatch, failure):
    limits = []
    timeout = asyncio.timeout
    monkeypatch.setattr(asyncio, "timeout", lambda seconds: limits.append(timeout(seconds)) or limits[-1])
    serve = honest(lone, answers := [])

    async def failing(*arguments, kind):
        if len(answers) < 3:
            return await serve(*arguments, kind=kind)
        if failure == "too slow":
            limits[-1].reschedule(0)
            await silent(kind=kind)
        return None

    offer(lone, node=failing)
    replica = await lone.replica("watcher")
    assert failure in str(replica.missing)
    offer(lone, node=serve)
    replica.kept._retry_time = 0
    await replica.sync()
    assert (replica.safe.hash, len(answers)) == (proposal.batch.last_hash, len(set(answers)))


async def test_a_damaged_page_never_gives_other_blocks(proposal):
    download = KeptDownload(proposal.batch)
    page = answer_page(proposal.blocks, 0)
    download._check([], page)
    choice = random.Random(0)
    for _ in range(1_000):
        at = choice.randrange(len(page))
        damaged = page[:at] + choice.randbytes(choice.randrange(3)) + choice.choice((page[at + 1 :], b""))
        with suppress(InvalidProof):
            download._check([], damaged)
            assert _split_page(damaged) == _split_page(page)
    assert [answer_page(proposal.blocks, 30), answer_page(b"junk", 0)] == [None, None]
