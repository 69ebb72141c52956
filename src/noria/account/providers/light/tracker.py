"""Follows the chain through several nodes: steps to the last final checkpoint, then the headers after it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

from noria.account.providers.light.belief import Belief
from noria.account.providers.light.folder import Memory, NetworkFolder, peer_of
from noria.account.providers.light.nodes import GRACE_SECONDS, Node, Nodes, Unanswered
from noria.account.providers.light.splits import NOT_FOLLOWED, OTHER_CHAIN, is_abandoned
from noria.account.providers.node_errors import NodeUnreachable
from noria.bindings.access import ChainAccessError
from noria.bindings.lost_branches import CURRENT_SECONDS
from noria.consensus.headers import SIGNED_HEADER_BYTES_MAX, SignedHeader, read_signed_header
from noria.consensus.slots import slot_start_seconds
from noria.consensus.wire import Reader
from noria.light.anchors import Anchor
from noria.light.checkpoints import CURRENT_EPOCHS, age_seconds, is_recent
from noria.light.errors import ConflictingFinality, DisputedCheckpoint, LightError, Unproven
from noria.light.headers import HeaderChain
from noria.light.messages import (
    HEAD_ONLY,
    NOT_REACHED,
    PAGE_HEADERS,
    GetHeaders,
    GetPayload,
    Headers,
    Payload,
)
from noria.market.requester.inside import while_granted
from noria.market.requester.machine_names import peer_name
from noria.network.errors import RequestRefused
from noria.network.joining.first_checkpoint import establish
from noria.network.joining.steps import LACKS_CHECKPOINT, Findings, Followed, StepFollower
from noria.network.peers import PeerId
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.times import format_duration
from noria.primitives.voice import LOGGER

START_SECONDS: Final = 50.0
CONNECT_SECONDS: Final = 15.0
STALE_SECONDS: Final = 15.0
"""Time to look for a node with a recent block."""
REFRESH_SECONDS_MAX: Final = 300.0
LAGGING_SECONDS: Final = 8.0
"""Time between refreshes while finality lags. It is shorter than the two polls that lead to a warning."""
RETRY_SECONDS: Final = 1.0
PAUSE_SECONDS: Final = 0.25
"""Pause between two polls of one node."""
TICK_SECONDS: Final = 0.02
BEHIND_BLOCKS: Final = 16
MISSED_FINALITY: Final = (
    "has missed blocks that are final, so its balances are outdated: start another member. Results stay "
    "valid, but its new blocks will be undone when it meets the others, unless the group has split"
)
UNHEARD: Final = (
    "this machine can prove no recent block, and none of the members that it knows shows one after its "
    "checkpoint (if the group has split, run `noria network rejoin`)"
)


class _Follower(StepFollower):
    """A `StepFollower` that reports a false step to the user at once, where a node would log it."""

    learns_fork = True  # An upgrade of a group does not change its users' folders.
    accuse: Callable[[PeerId, str], None]

    def blame(self, peer: PeerId, reason: str, findings: Findings) -> None:
        findings.liars[peer] = reason
        findings.problems.pop(peer, None)
        self.accuse(peer, reason)


class ChainTracker:
    """Follows the chain through several nodes, and holds in `chain` the best branch that any has proven.

    `wall` returns Unix seconds. `reported_epoch` is the newest epoch that most nodes call final. It is
    unproven, and only for messages. `rests_since` is the Unix time of `rest`, until `chain` is current again.

    A group is *stalled* if a search has found no current final checkpoint. `chain` is then a named node's
    word. Such a branch keeps its own anchor, because it may not descend from a newer one.
    """

    def __init__(
        self, network: NetworkFolder, memory: Memory, nodes: Nodes, wall: Callable[[], float]
    ) -> None:
        self._network = network
        self._memory = memory
        self._nodes = nodes
        self._wall = wall
        self._follower = _Follower(network.rules, nodes.transport, wall)
        self._follower.accuse = nodes.accuse
        self._known = memory.anchor(network.rules)
        self.chain = HeaderChain(network.rules, self._final)
        self._belief = Belief(wall)
        self._is_stalled = False
        self.reported_epoch = 0
        self.rests_since: float | None = None
        self._tasks = BackgroundTasks("light-tracker", expected=(ChainAccessError,))
        self._anchoring = asyncio.Lock()
        self._following = asyncio.Event()
        self._waking: asyncio.Task[None] | None = None
        self._is_anchored = False
        self._changed = asyncio.Event()
        self._caught_up = asyncio.Event()
        self._serving: set[Node] = set()
        self._problem: LightError | None = None
        self._abandoned: Anchor | None = None

    @property
    def _final(self) -> Anchor:
        return self._known or self._network.genesis

    @property
    def has_newest_anchor(self) -> bool:
        """Whether `chain` begins at the newest known checkpoint. A believed branch may begin earlier."""
        return self.chain.anchor == self._final

    async def start(self) -> None:
        """Reach the current head, or raise `ChainAccessError`."""
        if self._network.rules.is_group:
            self._nodes.members = self._memory.members()
        self._nodes.add(self._memory.peers())
        self._nodes.start(self._follow)
        await while_granted(self._catch_up, self._nodes.warn)
        self._tasks.spawn(self._keep_anchored())
        await self.current()

    def rest(self, seconds: float) -> None:
        """Stop following until the next read, unless the checkpoint could expire in about so many seconds."""
        stays_trusted = is_recent(self._network.rules, self._final.keys_epoch, self._wall() + 2 * seconds)
        if (stays_trusted or self._is_stalled) and self.rests_since is None and self._problem is None:
            self.rests_since = self._wall()
            self._nodes.is_resting = True
            self._following.clear()

    async def wake(self) -> None:
        """Catch up after a rest. All readers share one attempt, and none of them can cancel it."""
        if self.rests_since is None or isinstance(self._problem, ConflictingFinality):
            return
        if self._waking is None or self._waking.done():
            self._nodes.wake()
            self._serving.clear()
            self._waking = self._tasks.spawn(while_granted(self._catch_up, self._nodes.warn))
        await asyncio.shield(self._waking)

    async def _catch_up(self) -> None:
        nodes = self._nodes
        try:
            # This has time limits of its own. An outer one would discard the steps that it has verified.
            async with self._anchoring:
                await self._anchor()
            self._caught_up.clear()
            for node in nodes.active:
                node.tip = None
            self._following.set()
            async with asyncio.timeout(START_SECONDS):
                await _until(lambda: self._caught_up.is_set() or self._is_alone(), None)
                if not self._caught_up.is_set():
                    raise nodes.failure()
                # The first node may have withheld the latest blocks.
                await _until(lambda: all(node.tip is not None for node in nodes.active), GRACE_SECONDS)
        except TimeoutError:
            # The other side of a split sends no step while its checkpoint has the same epoch as this one.
            await self._warn_if_abandoned(self._final)
            raise self._failure(f"no node proved the current head within {START_SECONDS:g} s") from None
        except LightError as error:
            self._problem = error
            raise ChainAccessError(str(error)) from error
        self.rests_since = None

    async def close(self) -> None:
        """Stop following, and save what the next start needs."""
        await self._tasks.stop()
        if self._is_anchored:
            self._memory.save(self._network.rules, self._final, self._nodes.worth_saving())

    async def current(self) -> HeaderChain:
        """Return the best branch, or raise `ChainAccessError` if it is stale or cannot be trusted."""
        return await while_granted(self._current, self._nodes.warn)

    async def _current(self) -> HeaderChain:
        await self.wake()
        await _until(self._is_current, STALE_SECONDS)
        if self._is_current():
            return self.chain
        if self._problem is not None:
            raise ChainAccessError(str(self._problem))
        if self.chain.head.height > self.chain.confirmed.height + BEHIND_BLOCKS:
            raise self._failure(
                f"no node proves a recent block: too few miners have built on those after "
                f"{self.chain.confirmed.height}, so wait for the others, or pass --node URL"
            )
        raise self._failure(
            f"no node proves a recent block after {self.chain.head.height}: they withhold blocks, the "
            "network has stopped, or this machine's clock is wrong"
        )

    def expect_block(self) -> None:
        """Note a new transaction. A believed node whose branch then gets no block loses that role."""
        self._belief.expect_block()

    async def wait_above(self, height: int, timeout_seconds: float) -> None:
        """Wait until a higher block is confirmed, or for the timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_seconds):
                await self.wake()
                while self.chain.confirmed.height <= height:
                    await self._changed.wait()

    async def next_chain(self, seen: HeaderChain) -> HeaderChain:
        """Return the best branch once it is not `seen`. This ends no rest, and the branch may be stale."""
        while self.chain is seen:
            await self._changed.wait()
        return self.chain

    def _failure(self, summary: str) -> ChainAccessError:
        """Return the error for a missing recent block. After ``LEAK``, only a newer checkpoint may help."""
        if self._abandoned == self._final:
            return self._nodes.failure(NOT_FOLLOWED)
        if self._nodes.needs_named:
            return self._nodes.failure(UNHEARD)
        if self._lags(self.reported_epoch) or not self._lags(self.chain.anchor.checkpoint.epoch):
            return self._nodes.failure(summary)
        return ChainAccessError(
            "the nodes report that blocks become final, but this machine can verify no recent one, because "
            "the miners have changed too much: run `noria chain checkpoint` on a node that you trust, and "
            f"save its line as {self._network.path / 'checkpoint'}"
        )

    def _lags(self, epoch: int) -> bool:
        """Return whether a final checkpoint of this epoch is older than on a healthy chain."""
        return age_seconds(self._network.rules, epoch + CURRENT_EPOCHS + 1, self._wall()) >= 0

    def _is_trusted(self) -> bool:
        return is_recent(self._network.rules, self._final.keys_epoch, self._wall())

    def _group_lacks_finality(self) -> bool:
        # The first checkpoint after a power cut is new, but its block and its keys are old.
        is_old = self._lags(self._final.checkpoint.epoch) or not self._is_trusted()
        return self._network.rules.is_group and is_old

    def _is_current(self) -> bool:
        if self.chain.is_believed:
            is_split = isinstance(self._problem, ConflictingFinality | DisputedCheckpoint)
            return self._belief.holds and not is_split
        has_conflict = isinstance(self._problem, ConflictingFinality)
        return not has_conflict and self._is_trusted() and self.chain.is_fresh(self._wall())

    def _is_alone(self) -> bool:
        return not self._nodes.active and self._nodes.has_tried_all

    def _adopt(self, chain: HeaderChain) -> None:
        self.chain, changed, self._changed = chain, self._changed, asyncio.Event()
        changed.set()

    # ------------------------------------------------------------ checkpoints

    async def _anchor(self) -> None:
        """Move to the newest final checkpoint."""
        nodes = self._nodes
        network = self._network
        was_trusted = self._is_trusted()
        nodes.needs_named = self._group_lacks_finality()
        # Without a recent checkpoint the named nodes vote, so the slow ones must be heard too.
        nodes.voters = () if was_trusted else set(nodes.named)
        try:
            await _until(lambda: bool(self._serving) or self._is_alone(), CONNECT_SECONDS)
            if not self._serving:
                raise nodes.failure()
            # Most of a group's machines may be asleep, and every command would wait for them.
            has_member = network.rules.is_group and any(node.peer in nodes.voters for node in self._serving)
            await _until(
                lambda: len(nodes.active) >= nodes.wanted or nodes.has_tried_all,
                GRACE_SECONDS if was_trusted or has_member else CONNECT_SECONDS,
            )
            asked = [node.peer for node in nodes.active]
            followed = await establish(
                self._follower,
                asked,
                sources=nodes.named if network.rules.is_group else map(peer_of, network.peers),
                genesis=network.genesis,
                known=self._known,
                packaged=network.checkpoint,
            )
            if self._is_continued(followed):
                self._abandoned = None
            else:
                await self._warn_if_abandoned(self._final, followed.confirmed_by)
        finally:
            nodes.voters = ()
        anchor = self._known = followed.anchor
        self.reported_epoch = followed.reported_epoch
        nodes.needs_named = self._group_lacks_finality()
        # Strangers can withhold steps, so only a named node can show that there are none.
        has_asked_named = any(peer in asked for peer in nodes.named)
        self._is_stalled = nodes.needs_named and (has_asked_named or self._is_stalled)
        if not self.chain.is_believed:
            # Headers that expired keys have confirmed prove nothing.
            self._adopt(self.chain.rebase(anchor) if was_trusted else HeaderChain(network.rules, anchor))
        self._is_anchored = True
        self._memory.save(self._network.rules, anchor, nodes.worth_saving())

    def _is_continued(self, followed: Followed) -> bool:
        """Return whether nodes confirm the last checkpoint, or one to which verified headers lead from it."""
        new = followed.anchor
        link = self.chain.at(new.payload.number)
        has_headers = self.has_newest_anchor and not self.chain.is_believed
        is_linked = has_headers and link is not None and link.root == new.checkpoint.root
        return bool(followed.confirmed_by) and (is_linked or new == self._final)

    async def _warn_if_abandoned(self, old: Anchor, chosen: Collection[PeerId] = ()) -> None:
        """Warn once if a group's final chain lacks an anchor."""
        if not self._network.rules.is_group or not old.payload.number or self._abandoned == old:
            return
        nodes = self._nodes
        named = [node for node in nodes.active if node.peer in nodes.named]
        # If the client reaches both sides of a split, the one that it is about to follow counts.
        members = [node for node in named if node.peer in chosen] or named
        if await is_abandoned(nodes, self._follower, members, old):
            self._abandoned = old
            nodes.warn(OTHER_CHAIN)

    def _refresh_seconds(self) -> float:
        """Return the time until the next look for a newer checkpoint."""
        rules = self._network.rules
        lags = self._lags(self._final.checkpoint.epoch)
        half_epoch = rules.parameters.epoch_slots * rules.parameters.slot_seconds / 2
        return min(half_epoch, LAGGING_SECONDS if lags else REFRESH_SECONDS_MAX)

    async def _keep_anchored(self) -> None:
        due = self._wall() + self._refresh_seconds()
        while not isinstance(self._problem, ConflictingFinality):
            # The event loop's clock stops while a laptop sleeps.
            await asyncio.sleep(RETRY_SECONDS)
            if self.rests_since is not None:
                # Waking fetches a checkpoint itself.
                due = self._wall() + self._refresh_seconds()
            elif self._wall() >= due:
                try:
                    async with self._anchoring:
                        await self._anchor()
                    self._problem = None
                    due = self._wall() + self._refresh_seconds()
                except NodeUnreachable:
                    continue
                except LightError as error:
                    self._problem = error
                    due = self._wall() + STALE_SECONDS

    # ------------------------------------------------------------ headers

    async def _follow(self, node: Node) -> None:
        nodes = self._nodes
        with suppress(Unanswered), nodes.judging(node):
            # Any query shows whether the node serves light clients.
            await nodes.request(node, GetPayload(self._network.genesis.payload.block_hash), Payload)
        if node not in nodes.active:
            return
        self._serving.add(node)
        try:
            while True:
                await self._following.wait()
                if node is not nodes.active[0] and not self._may_believe(node):
                    # One node sends the bulk of the headers.
                    await _until(self._caught_up.is_set, 2 * GRACE_SECONDS)
                seen = None
                while self._following.is_set():
                    with suppress(Unanswered), nodes.judging(node):
                        if self._may_believe(node):
                            seen = await self._take_word(node, seen)
                        elif not self._has_word():
                            seen = await self._poll(node, seen)
                    await asyncio.sleep(PAUSE_SECONDS)
        finally:
            self._serving.discard(node)

    async def _poll(self, node: Node, seen: bytes | None) -> bytes:
        """Verify a node's branch up to its head, and return the root that it calls its head."""
        branch = HeaderChain(self.chain.rules, self._final) if self.chain.is_believed else self.chain
        reached = 0
        while True:
            answer = await self._headers(node, _locator(branch), seen)
            if not is_recent(branch.rules, branch.anchor.keys_epoch, self._wall()):
                raise Unproven("this machine's checkpoint has expired")
            branch = await asyncio.to_thread(_extend, branch, answer, self._wall())
            if self._has_word():
                return answer.head
            candidate = branch.rebase(self._final)
            if self._is_better(candidate):
                self._belief.peer = None
                self._adopt(candidate)
            if len(answer.headers) < PAGE_HEADERS or branch.last.height <= reached:
                break
            reached = branch.last.height
            seen = None
        node.tip = answer.tip
        self._caught_up.set()
        is_behind = answer.height + BEHIND_BLOCKS < self.chain.confirmed.height
        if is_behind or not self.chain.is_fresh(self._wall()):
            self._nodes.rotate(node, "it has no recent block")
        return answer.head

    def _is_better(self, proven: HeaderChain) -> bool:
        if not self.chain.is_believed:
            return proven.rank > self.chain.rank
        if self._belief.holds:
            # Confirmation trails the believed head, and readers should not lose blocks that they have seen.
            return proven.confirmed.slot >= self.chain.last.slot
        return proven.is_fresh(self._wall())

    def _may_believe(self, node: Node) -> bool:
        return self._is_stalled and node.peer in self._nodes.named

    def _has_word(self) -> bool:
        return self._is_stalled and self._belief.holds

    async def _take_word(self, node: Node, seen: bytes | None) -> bytes:
        """Ask a named node for its head, without the headers before it, and return that head's root."""
        try:
            answer, word = await self._ask_head(node, self._final, seen, waits=True)
        except RequestRefused as refusal:
            if NOT_REACHED not in str(refusal) or (older := await self._older_anchor(node)) is None:
                raise
            answer, word = await self._ask_head(node, older, seen, waits=False)
        if word is not None:
            node.tip = answer.tip
            self._belief.hear(node.peer, word)
            await _until(self._can_choose, GRACE_SECONDS)
            if self._is_stalled:
                self._believe()
        return answer.head

    async def _ask_head(
        self, node: Node, anchor: Anchor, seen: bytes | None, *, waits: bool
    ) -> tuple[Headers, HeaderChain | None]:
        last = self._belief.word_of(node.peer)
        if last is None or last.anchor != anchor:
            last = HeaderChain(self._network.rules, anchor)
        answer = await self._headers(node, [HEAD_ONLY, last.base.root], seen if waits else None)
        return answer, last.believe(answer.head, answer.height, _decode(answer), self._wall())

    async def _older_anchor(self, node: Node) -> Anchor | None:
        """Return the checkpoint of a member that was off while the others finalised. It may now run alone."""
        word = self._belief.word_of(node.peer)
        findings = Findings()
        anchor = await self._follower.claim(node.peer, None, findings) if word is None else word.anchor
        if findings.problems.get(node.peer) == LACKS_CHECKPOINT:
            anchor = self._network.genesis
        # With a later checkpoint, the member would be on the other side of a split.
        return anchor if anchor and anchor.checkpoint.epoch < self._final.checkpoint.epoch else None

    def _can_choose(self) -> bool:
        """Return whether the preferred nodes have spoken. The fastest one may be on another branch."""
        if self._belief.peer is not None:
            return self._belief.holds
        return all(self._belief.word_of(node.peer) for node in self._nodes.active if self._may_believe(node))

    def _believe(self) -> None:
        before = self._belief.peer
        if (word := self._belief.choose(self._nodes.named)) is None:
            return
        if self._belief.peer != before:
            age = age_seconds(word.rules, self._final.keys_epoch, self._wall())
            member = f"member {peer_name(str(self._belief.peer))}"
            # This happens in every night in which desktops sleep, and the user can do nothing about it.
            LOGGER.info(
                "the group's last final block is %s old, so this machine believes %s without proof",
                format_duration(age),
                member,
            )
            if word.anchor.checkpoint.epoch < self._final.checkpoint.epoch:
                self._nodes.warn(f"{member} {MISSED_FINALITY}")
            made = slot_start_seconds(word.rules.parameters, word.rules.genesis_seconds, word.last.slot)
            if self._wall() - made > CURRENT_SECONDS:
                self._nodes.warn(
                    f"the group's newest block is {format_duration(self._wall() - made)} old, says {member}, "
                    "so balances may be outdated. If jobs wait, start a founder, or check your clock"
                )
        if word != self.chain:
            self._adopt(word)
        self._caught_up.set()

    async def _headers(self, node: Node, roots: list[bytes], seen: bytes | None) -> Headers:
        return await self._nodes.request(node, GetHeaders(roots, seen), Headers)


def _locator(chain: HeaderChain) -> list[bytes]:
    """Return roots at growing distances from the end, so that a node finds where its branch departs."""
    links = (chain.at(chain.last.height + 1 - 2**power) for power in range(17))
    return [*(link.root for link in links if link is not None), chain.base.root]


def _extend(chain: HeaderChain, answer: Headers, now_seconds: float) -> HeaderChain:
    return chain.extend(_decode(answer), now_seconds)


def _decode(answer: Headers) -> list[SignedHeader]:
    readers = (Reader.open(data, "header", max_bytes=SIGNED_HEADER_BYTES_MAX) for data in answer.headers)
    return list(map(read_signed_header, readers))


async def _until(condition: Callable[[], bool], timeout_seconds: float | None) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_seconds):
            while not condition():
                await asyncio.sleep(TICK_SECONDS)
