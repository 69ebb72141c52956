"""Members that cheat together. A seed makes their choices, and they react to what reaches them."""

import asyncio
import random
from collections import Counter, defaultdict
from contextlib import suppress

from noria.bindings.transactions import sign_transaction
from noria.execution.system_contracts import ORACLE_HUB
from noria.network.errors import Refusal
from noria.oracle.hub import calls
from noria.oracle.observation import Observation, build_report
from noria.oracle.panel import rounds
from noria.oracle.panel.links import Links, NoAnswer
from noria.oracle.panel.messages import GetStatement, Statement, Submit, decode_request
from noria.oracle.panel.posting import Poster
from tests.oracle.panel import network


class Cartel:
    """The first `size` members. They can put themselves anywhere among the collectors, as chosen keys do.

    Attributes
    ----------
    posts
        The time and the report of each transaction that an honest collector has sent.
    """

    def __init__(self, net, size, seed, monkeypatch):
        self.net, self.dice, self._patch = net, random.Random(seed), monkeypatch.setattr
        self.cheats, self.honest = net.members[:size], net.members[size:]
        self.signers = {member.key.address for member in self.cheats}
        self.posts, self._posted = [], asyncio.Event()
        self._tactics = defaultdict(lambda: self.dice.choice(("lazy", "lazy", "split", "erratic")))
        self._acknowledged = Counter()
        post = Poster.post

        def watched(poster, sender, subject, panel, report, text):
            self.posts.append((net.now(), report))
            self._posted.set()
            post(poster, sender, subject, panel, report, text)

        self._patch(Poster, "post", watched)

    def collect(self, *, first):
        """Come before or after all honest collectors in every round."""
        usual = rounds.collectors

        def order(signers, key):
            return sorted(usual(signers, key), key=lambda signer: (signer in self.signers) != first)

        for module in (rounds, rounds, network):
            self._patch(module, "collectors", order)

    async def irregular_blocks(self, until):
        """Make blocks 5 to 11 seconds apart."""
        self._patch(network, "BLOCK_SECONDS", 1)
        while self.net.now() < until:
            await asyncio.sleep(self.dice.randint(4, 10))
            await self.net.blocks()

    # ------------------------------------------------------------ stopping a round

    async def obstruct(self):
        """Post nothing, and answer so that the honest members lose as much time as possible."""
        for member in self.cheats:
            await member.kill()
            member.transport = self.net.wire.connect(member.peer)
            member.transport.serve(
                self.net.protocol.name, lambda request, at=member: self._answer(at, request)
            )

    async def _answer(self, member, request):
        message = decode_request(request.data)
        if isinstance(message, Submit):
            return await self._acknowledge(member, (message.question, message.time))
        if isinstance(message, GetStatement) and self.dice.random() < 0.5:
            # A valid signature for an absurd value fills a quorum, but no report.
            signed = Observation(message.question, message.time, 1).sign(self.net.root, member.key)
            return Statement(signed).encode()
        return await asyncio.Future() if self.dice.random() < 0.7 else self.dice.randbytes(128)

    async def _acknowledge(self, member, key):
        tactic = self._tactics[member, key]
        # Holding back half of the honest members denies the next collector its quorum, too.
        if tactic == "split" and 2 * self._acknowledged[member, key] > len(self.honest):
            raise Refusal("no")
        self._acknowledged[member, key] += 1
        if tactic == "erratic":
            await asyncio.sleep(self.dice.choice((0, 0.7, 60)))
        return b""

    # ------------------------------------------------------------ choosing who is paid

    async def forestall(self, request, victims, *, reads_mempool):
        """Outbid the collector, if possible, with a report of the cheats and the fewest victims."""
        net, key = self.net, (request.question, request.time)
        panel, cheat = net.chain.panel, self.cheats[0]
        known = {}

        async def ask(links, signer):
            for _ in range(3):
                await asyncio.sleep(self.dice.uniform(0, 0.5))
                with suppress(NoAnswer):
                    known[signer] = (await links.statement(signer, key)).signed

        # A member's RPC uses that member's own links.
        ways = (Links(net.access, cheat.transport), self.dice.choice(self.honest).reporter.links)
        self._posted.clear()
        await asyncio.gather(*(ask(links, signer) for links in ways for signer in panel.signers))
        if reads_mempool:
            await self._posted.wait()
            _, pending = self.posts[-1]
            known.update(
                zip((panel.signers[at] for at in pending.positions), pending.observations, strict=True)
            )
        known |= {member.key.address: member.guard.find(key).signed for member in self.cheats}
        spared = sorted(known, key=lambda signer: (signer not in self.signers, signer in victims))
        chosen = {signer: known[signer] for signer in spared[: panel.quorum]}
        if report := build_report(request.time, panel.number, panel.signers, chosen):
            fields = {"to": ORACLE_HUB, "value": 0, "data": calls.answer_call(request.id, report, b"")}
            fields |= {"gas": 10**6, "tip": 10**10, "fee": 10**11}
            nonce = await net.access.nonce(cheat.key.address)
            await net.access.send(
                sign_transaction(cheat.key, chain_id=net.access.chain_id, nonce=nonce, **fields)
            )
