"""Gossip between real processes: accepted messages reach every node, and others are not forwarded."""

from __future__ import annotations

import asyncio
import signal

import pytest

from noria.network.config import Budget, TopicSpec
from noria.network.errors import MessageTooLong, UnknownName
from noria.network.peers import PeerEventKind
from noria.network.transport import Message, Verdict
from tests.network.nodes import gossiping, nodes
from tests.network.settings import (
    config,
    connected,
    eventually,
    publish_until_heard,
    subscriptions_known,
    transport,
    until,
)

pytestmark = pytest.mark.timeout(180)


@pytest.mark.long
async def test_a_message_reaches_every_process_and_each_once() -> None:
    async with nodes(6) as running:
        for author in (running[0], running[3]):
            others = [node for node in running if node is not author]
            await author.publish("blocks", f"from {author.number}", 50_000)
            reported = await asyncio.gather(*(node.next("message", "blocks") for node in others))
            assert all(message[3] == 50_000 and message[4].startswith("from") for message in reported)
        # Any duplicate would arrive before this later message.
        await running[1].publish("votes", "last")
        await asyncio.gather(*(node.next("message", "votes") for node in running if node is not running[1]))
        assert not any(node.heard("from") for node in running)


@pytest.mark.long
async def test_rejected_and_ignored_messages_are_not_forwarded() -> None:
    async with nodes(4) as (hub, author, *others):
        await author.publish("blocks", "bad")
        await author.publish("blocks", "skip")
        await author.publish("blocks", "good")
        for text in ("bad", "skip", "good"):
            reported = await hub.next("message", "blocks", author.peer_id)
            assert reported[4].startswith(text)
        for node in others:
            reported = await node.next("message", "blocks")
            assert reported[4] == "good"
            assert not node.heard("bad")
            assert not node.heard("skip")
        assert (await hub.ask("statistics", answer="statistics"))["messages_rejected"] == 1


@pytest.mark.long
async def test_repeated_invalid_messages_ban_the_sender() -> None:
    async with nodes(3) as (hub, attacker, honest):
        for number in range(20):
            attacker.send("publish", "blocks", f"bad {number}", 0)
        _, banned, reason = await hub.next("banned")
        assert banned == attacker.peer_id
        assert "rejected" in reason
        await hub.next("disconnected", attacker.peer_id)
        assert await hub.ask("bans", answer="bans") == [attacker.peer_id]
        # The banned peer keeps dialling without success, and the others continue.
        await attacker.next("disconnected", hub.peer_id)
        await hub.publish("blocks", "good")
        assert (await honest.next("message", "blocks"))[4] == "good"
        assert attacker.peer_id not in await hub.ask("peers", answer="peers")
        assert not honest.heard("bad")


@pytest.mark.long
async def test_a_stopped_process_blocks_no_peer_and_is_not_banned() -> None:
    async with nodes(4) as (hub, stopped, author, listener):
        stopped.signal(signal.SIGSTOP)
        try:
            for number in range(40):
                await author.publish("blocks", f"{number:02}", 50_000)
                assert (await listener.next("message", "blocks"))[4][:2] == f"{number:02}"
        finally:
            stopped.signal(signal.SIGCONT)
        reported = await stopped.next("message", "blocks")
        assert reported[3] == 50_000
        assert await hub.ask("bans", answer="bans") == []


@pytest.mark.long
async def test_a_killed_process_comes_back_under_its_name() -> None:
    async with nodes(3) as (hub, killed, other):
        name = killed.peer_id
        await killed.kill()
        await hub.next("disconnected", name)
        await killed.start(hub.address)
        assert killed.peer_id == name
        await gossiping(hub, killed)
        await other.publish("blocks", "news")
        assert (await killed.next("message", "blocks"))[4] == "news"


@pytest.mark.long
async def test_a_killed_hub_is_dialled_until_it_is_back() -> None:
    async with nodes(3) as (hub, *others):
        address = hub.address.rpartition("/p2p/")[0]
        await hub.kill()
        for node in others:
            await node.next("disconnected", hub.peer_id)
        await hub.start(f"listen={address}")
        for node in others:
            await gossiping(hub, node)
        await hub.publish("blocks", "back")
        for node in others:
            assert (await node.next("message", "blocks"))[4] == "back"


async def test_a_message_from_several_peers_is_validated_once() -> None:
    heard: list[bytes] = []

    def validate(message: Message) -> Verdict:
        heard.append(message.data)
        return Verdict.ACCEPT

    async with connected(config(), config(), config()) as (first, second, third):
        # All three know each other.
        await second.dial(third.addresses[0])
        for node in (first, third, second):
            node.subscribe("blocks", validate)
        await subscriptions_known(second, first, third)
        for number in range(20):
            await publish_until_heard(second, "blocks", b"%d" % number)
        await eventually(lambda: len(heard) >= 40)
        assert sorted(heard) == sorted(b"%d" % number for number in range(20) for _ in range(2))


async def test_an_unknown_topic_and_a_long_message_are_not_published() -> None:
    async with transport(1) as node:
        with pytest.raises(UnknownName, match='no topic "weather"'):
            await node.publish("weather", b"")
        with pytest.raises(UnknownName, match='no topic "weather"'):
            node.subscribe("weather", lambda _: Verdict.ACCEPT)
        with pytest.raises(MessageTooLong, match="at most 4096 bytes, not 4097"):
            await node.publish("votes", bytes(4097))
        assert not await node.publish("votes", bytes(4096)), "the node has no peers"


@pytest.mark.long
async def test_a_message_beyond_the_topic_s_size_counts_as_invalid() -> None:
    heard: list[int] = []

    def validate(message: Message) -> Verdict:
        heard.append(len(message.data))
        return Verdict.ACCEPT

    generous = config(topics=(*config().topics[:1], TopicSpec("votes", 1 << 16)))
    async with connected(config(), generous) as (strict, other):
        strict.subscribe("votes", validate)
        await publish_until_heard(other, "votes", bytes(6000))
        await publish_until_heard(other, "votes", bytes(4000))
        await eventually(lambda: bool(heard))
        assert heard == [4000]
        await eventually(lambda: strict.peers()[0].score < -1)


@pytest.mark.long
async def test_a_validator_may_take_its_time_and_no_more() -> None:
    slow = asyncio.get_running_loop().create_future()
    heard: list[bytes] = []

    async def validate(message: Message) -> Verdict:
        if message.data == b"slow":
            await slow
        if message.data == b"broken":
            raise ValueError(message.data)
        return Verdict.ACCEPT

    def listen(message: Message) -> Verdict:
        heard.append(message.data)
        return Verdict.ACCEPT

    def given_up() -> int:
        # The swarm has the same limit as the validator, and either can reach it first.
        counts = validating.statistics()
        return counts["messages_ignored"] + counts["messages_expired"]

    settings = config(validation_seconds=2.0)
    async with connected(settings, config(), config()) as (validating, author, listener):
        validating.subscribe("blocks", validate)
        listener.subscribe("blocks", listen)
        author.subscribe("blocks", listen)
        await subscriptions_known(validating, author, listener)
        for text in (b"slow", b"broken"):
            await publish_until_heard(author, "blocks", text)
        await eventually(lambda: slow.cancelled() and given_up() == 2)
        # The duplicate cache still holds the first message, so test the path with a new one.
        await publish_until_heard(author, "blocks", b"quick")
        await eventually(lambda: heard == [b"quick"])
        await eventually(lambda: validating.statistics()["messages_pending"] == 0)


async def test_peers_of_another_network_are_disconnected() -> None:
    async with transport(1) as node, transport(2, config(network="other")) as foreign:
        await foreign.dial(node.addresses[0])
        # The first node to learn the other's network name disconnects.
        await eventually(lambda: bool(node.bans() or foreign.bans()))
        (ban,) = node.bans() or foreign.bans()
        assert '"other"' in ban.reason
        assert '"test"' in ban.reason
        assert 30 < ban.seconds_left <= 60
        await eventually(lambda: not node.peers() and not foreign.peers())


async def test_messages_beyond_the_budget_are_ignored_and_a_flood_is_banned() -> None:
    heard: list[bytes] = []

    def validate(message: Message) -> Verdict:
        heard.append(message.data)
        return Verdict.ACCEPT

    settings = config(peer_messages=Budget(0.001, 50), ban_score=-50.0)
    async with connected(settings, config()) as (strict, flood):
        strict.subscribe("votes", validate)
        await publish_until_heard(flood, "votes", b"first")
        for number in range(150):
            await flood.publish("votes", b"%d" % number)
        await eventually(lambda: strict.statistics()["messages_over_budget"] + len(heard) == 151)
        assert len(heard) == 50
        assert strict.bans() == [], "exceeding the budget must not ban"
        async with strict.events() as events:
            for number in range(300):
                await flood.publish("votes", b"more %d" % number)
            event = await until(events, PeerEventKind.BANNED, flood.peer_id)
        assert "flood" in event.reason
