"""A requester's journal beside the real contracts. Blocks appear, and jurors act, while the client waits."""

import asyncio
from dataclasses import asdict, astuple, replace

from noria.account.providers.rpc_access import ChainFacts
from noria.account.wallet import Wallet
from noria.bindings.court import views
from noria.bindings.court.values import Stage
from noria.client.disputes.driver import Pursuit
from noria.client.disputes.reading import read_disputes
from noria.market.requester.verification.evidence import LOCAL, Evidence
from noria.primitives.types import NOR
from noria.work.units.ids import blob_id, unit_id
from tests.contracts.court import FALSE, FUEL_LIMIT, TRUE
from tests.contracts.market import PINNED, REQUESTER, key_of
from tests.contracts.network import address
from tests.market.chains import EngineAccess
from tests.virtual_time import run_virtually

LIAR, HONEST, CHARGED = 1, 2, 3 * NOR
SESSION_KEY = b"\x31" * 32
WALLET = Wallet(key_of(REQUESTER))


class Chain(EngineAccess):
    url = "memory:"
    final_lag = 3
    block_seconds = 1
    verdict = TRUE
    """The answer of all jurors; None for silence."""

    def __init__(self, court):
        super().__init__(court.market)
        self.court = court
        self.facts = ChainFacts(self.chain_id, self.genesis_root, asdict(court.network.spec.parameters), {})
        self.event = lambda name: None
        self._served = set()

    async def close(self):
        pass

    async def finalised_number(self):
        return max(0, self.market.block - self.final_lag)

    async def send(self, raw):
        await asyncio.sleep(self.block_seconds / 10)
        self.event("sending")
        sent = await super().send(raw)
        self.event("sent")
        return sent

    async def wait_head(self, after, timeout_seconds):
        await asyncio.sleep(self.block_seconds)
        self.event("waiting")
        for number in range(await views.read_case_count(self)):
            case = await views.read_case(self, number + 1)
            act = {Stage.SEALING: self.court.seal, Stage.REVEALING: self.court.reveal}.get(case.stage)
            if act and self.verdict and case not in self._served:
                self._served.add(case)
                for juror in range(4):
                    if (await views.read_juror(self, case.number, address(juror))).seats:
                        act(case.unit_id, juror, self.verdict)
        return await super().wait_head(after, timeout_seconds)


class World:
    def __init__(self, court, journal):
        self.court, self.journal, self.chain = court, journal, Chain(court)
        self.job = court.market.open(
            named=[LIAR, HONEST, 3], value=1500 * NOR, share=500 * NOR, max_price=10**9
        )
        court.commit(self.job, LIAR, CHARGED)
        self.row = journal.create(
            self.chain.genesis_root, WALLET.address, SESSION_KEY, title="sums", node=Chain.url, budget=NOR
        )
        journal.set_state(self.row, "closed", self.job)
        self.stored = journal.find(self.job)
        self.said, self.asked = [], []
        self.start = self.court.network.balance(WALLET.address)

    def accuse(self, data=b"input", *, miner=LIAR, answer=FALSE, k=None, **changes):
        program, fuel_limit = changes.get("program", PINNED), changes.get("fuel_limit", FUEL_LIMIT)
        unit = unit_id(program, blob_id(data), fuel_limit)
        receipt, signature = self.court.signed(self.job, miner, unit, answer, k=miner - 1 if k is None else k)
        evidence = Evidence(
            receipt=receipt,
            signature=signature,
            program=program,
            fuel_limit=fuel_limit,
            input_bytes=len(data),
            input=data,
            expected=astuple(TRUE),
            basis=LOCAL,
            milliseconds=100,
        )
        self.journal.add_evidence(self.row, replace(evidence, **changes))
        return unit

    def pursuit(self, consents=9):
        async def consent(dispute):
            self.asked.append(dispute)
            return len(self.asked) <= consents

        return Pursuit(self.chain, WALLET, self.journal, self.stored, consent, self.said.append).run()

    def pursue(self, consents=9):
        return run_virtually(self.pursuit(consents))

    def disputes(self):
        return self.court.read(
            lambda _: read_disputes(self.chain, self.stored, self.journal.evidence(self.row))
        )

    @property
    def cases(self):
        return self.court.read(views.read_case_count)

    @property
    def gain(self):
        """The change of the wallet's balance, without the client's gas."""
        gas = sum(result.fee for result in self.chain.results.values())
        return self.court.network.balance(WALLET.address) - self.start + gas
