"""Every call of the court, the job market, `Settlement` and the registry, as a stranger can make it.

A call has an actor and two small numbers, which choose among the objects that exist at that moment. They
prefer objects for which the contract accepts the call.
"""

import json
from collections.abc import Sequence
from contextlib import suppress

from noria._core import build_transaction
from noria.bindings.access import CallReverted, TransactionRefused
from noria.bindings.court import calls as court
from noria.bindings.court.values import DRAW_GAS, Stage
from noria.bindings.market import calls as market
from noria.bindings.transactions import sign_transaction
from noria.bindings.typed_data import Domain, sign_approval, sign_voucher
from noria.execution.contract import Consensus, Court, JobMarket, MinerRegistry, Settlement
from noria.execution.system_contracts import CONSENSUS, MINER_REGISTRY, artifact
from noria.primitives.hashes import keccak256
from noria.primitives.types import NOR
from tests.contracts.hostile import HOSTILE
from tests.contracts.market import DETAILS, PINNED, SESSION, Made
from tests.contracts.network import bls_key, calldata, possession
from tests.hosting.chain import PRICE
from tests.simulation.court.parties import (
    ACCOMPLICE,
    JURORS,
    LIAR,
    OUTSIDER,
    PARAMETERS,
    PUPPETEER,
    STRANGER_CAPACITY,
    VOUCHER,
    Parties,
)
from tests.simulation.kernel.processes import Process
from tests.simulation.kernel.trace import say

ACTORS = LIAR.address, ACCOMPLICE.address, OUTSIDER.address, HOSTILE
MINERS = *ACTORS, *(key.address for key in JURORS)
KEYS = {key.address: key for key in (LIAR, ACCOMPLICE, OUTSIDER)}
BOND_MIN = PARAMETERS.bond_min_wei
AMOUNTS = 1, NOR, 40 * NOR, 400 * NOR, BOND_MIN
NONCE = bytes(32)
REFUSED = "the head refuses this call"


def pick(number: int, *groups: Sequence):
    """Choose from the first group that is not empty."""
    group = next(each for each in groups if each)
    return group[number % len(group)]


def batch_root(job: int, k: int, index: int) -> bytes:
    return keccak256(b"%d %d %d" % (job, k, index))


class Stranger:
    """Each method in `CALLS` returns a contract, call data and perhaps a value."""

    def __init__(self, parties: Parties) -> None:
        self._parties = parties
        self._read = parties.read
        self._access = parties.chain_view(Process("stranger", parties.world.computer("stranger")))
        self._last_call = Court, court.claim_call([]), 0
        self._domain = Domain(self._access.chain_id, self._access.genesis_root)
        self._batches: dict[bytes, Made] = {}

    async def call(self, name: str, actor: bytes, first: int, second: int) -> None:
        """Put a call into the mempool, without waiting for its block.

        If the head refuses it, another actor may step in. If it refuses all, the call goes out as it is,
        because an earlier call of the same block may make it valid.
        """
        if accepted := await self.accepted_actor(name, actor, first, second):
            actor = accepted
        else:
            say(REFUSED)
        contract, data, *value = getattr(self, name)(actor, first, second)
        self._last_call = contract, data, *value
        gas = DRAW_GAS if name == "draw" else 2_000_000
        if actor == HOSTILE:
            data = calldata("forward(address,bytes)", contract.address, data)
            await self._send(PUPPETEER, HOSTILE, data, sum(value), gas)
        else:
            await self._send(KEYS[actor], contract.address, data, sum(value), gas)

    async def set_reply(self, *, refuses: bool) -> None:
        """Let the hostile contract refuse payments, or answer each by repeating the latest call."""
        contract, data, *_ = self._last_call
        call = calldata("reply(bool,address,bytes)", refuses, contract.address, data)
        await self._send(PUPPETEER, HOSTILE, call, 0, 2_000_000)

    async def offend(self, miner: bytes, prover: bytes) -> None:
        """Have a miner slashed. The model has no evidence, so `Consensus` sends a transaction instead."""
        request = {
            "from": CONSENSUS,
            "to": MINER_REGISTRY,
            "data": MinerRegistry.encode("slash", miner, prover),
            "chainId": self._access.chain_id,
            "nonce": await self._access.nonce(CONSENSUS),
            "gas": 2_000_000,
            "maxFeePerGas": 10**11,
            "maxPriorityFeePerGas": 10**9,
        }
        fields = {
            name: hex(each) if isinstance(each, int) else "0x" + each.hex() for name, each in request.items()
        }
        await self._parties.dev.submit_decoded(
            [build_transaction(json.dumps(fields).encode(), impersonate=True)]
        )

    async def fall_asleep(self, miner: bytes) -> None:
        """Mark a miner as inactive. The model has no votes to miss, so this writes to `Consensus`."""
        if not (place := self._read(MinerRegistry, "miner", miner)["place"]):
            return
        [asleep] = self._read(Consensus, "asleep", 1)
        slots = artifact("Consensus").storage
        words = {slots["_asleep_words"]: 1, slots["_asleep"]: asleep | 1 << (place - 1)}
        storage = {f"{slot:#066x}": f"{word:#066x}" for slot, word in words.items()}
        await self._parties.dev.edit({"0x" + CONSENSUS.hex(): {"stateDiff": storage}})

    async def accepted_actor(self, name: str, preferred: bytes, first: int, second: int) -> bytes | None:
        """Return an actor whose call the head accepts."""
        for actor in dict.fromkeys((preferred, *ACTORS)):
            contract, data, *value = getattr(self, name)(actor, first, second)
            with suppress(CallReverted):
                await self._access.call(contract.address, data, sender=actor, value=sum(value))
                return actor
        return None

    async def _send(self, key, to: bytes, data: bytes, value: int, gas: int) -> None:
        nonce = await self._access.nonce(key.address)
        fields = {"tip": 10**9, "fee": 10**11, "gas": gas, "to": to, "value": value, "data": data}
        with suppress(TransactionRefused):
            await self._access.send(
                sign_transaction(key, chain_id=self._access.chain_id, nonce=nonce, **fields)
            )

    # ------------------------------------------------------------ choosing objects

    def _unit(self, number: int, *stages: int):
        units = self._parties.units
        at = {
            unit: self._read(Court, "case", self._read(Court, "latest", unit.id))["stage"] for unit in units
        }
        return pick(number, [unit for unit in units if at[unit] in stages], units)

    def _jobs(self) -> range:
        return range(1, self._read(JobMarket, "job_count") + 1)

    def _job(self, number: int, requester: bytes | None = None) -> int:
        own = [job for job in self._jobs() if self._read(JobMarket, "job", job)["requester"] == requester]
        return pick(number, own, self._jobs())

    def _assignment(self, number: int, miner: bytes) -> tuple[int, int, bytes]:
        found = [
            (job, k, place["miner"])
            for job in self._jobs()
            for k, place in enumerate(self._read(JobMarket, "places", job))
        ]
        return pick(number, [each for each in found if each[2] == miner], found)

    # ------------------------------------------------------------ Court

    def ask(self, actor, first, second):
        unit = self._unit(first, 0)
        return Court, court.ask_call(PINNED, unit.fuel_limit, unit.input), 100 * NOR

    def draw(self, actor, first, second):
        return Court, court.draw_call(self._unit(first, Stage.ASKED).id)

    def seal(self, actor, first, second):
        unit = self._unit(first, Stage.SEALING)
        answer = unit.lie if second % 2 else unit.truth
        return Court, court.seal_call(unit.id, self._commitment(unit, actor, answer))

    def reveal(self, actor, first, second):
        unit = self._unit(first, Stage.REVEALING)
        sealed = self._read(Court, "juror", self._read(Court, "latest", unit.id), actor)[1]
        answer = unit.lie if sealed == self._commitment(unit, actor, unit.lie) else unit.truth
        return Court, court.reveal_call(unit.id, answer, NONCE)

    def _commitment(self, unit, actor: bytes, answer) -> bytes:
        return court.answer_commitment(self._access.genesis_root, unit.id, actor, answer, NONCE)

    def settle(self, actor, first, second):
        return Court, court.settle_call(self._unit(first, Stage.OVER).id)

    def claim_fees(self, actor, first, second):
        return Court, court.claim_call([1 + first % max(1, self._read(Court, "case_count"))] * (second % 3))

    def convict(self, actor, first, second):
        """The stranger signs what it likes for its own miners, and has true receipts of the honest ones."""
        job, k, miner = self._assignment(second, actor)
        unit = self._unit(first, Stage.OVER, Stage.SETTLED)
        [honest] = [key for key in JURORS if key.address == miner] or [None]
        answer = unit.truth if honest else unit.lie
        signed = self._parties.signed(honest or KEYS.get(miner, LIAR), job, k, unit, answer)
        return Court, court.convict_call(*signed)

    def collect(self, actor, first, second):
        return Court, court.collect_call(*self._assignment(first, actor)[:2])

    # ------------------------------------------------------------ JobMarket and Settlement

    def _terms(self, actor, number: int) -> dict:
        return {
            "program_id": PINNED,
            "details_hash": DETAILS,
            # Anybody can copy the requester's session key, but only its address.
            "session_key": SESSION.address if number % 4 == 3 else OUTSIDER.address,
            "max_price": PRICE,
            "replicas": 1,
            "public": number % 2 == 0,
            "share": pick(number, AMOUNTS),
            "deadline": self._parties.dev.head.timestamp + 20 if number % 3 == 0 else 0,
        }

    def open(self, actor, first, second):
        terms = self._terms(actor, first)
        return JobMarket, market.open_call(miners=1 + second % 3, **terms), 4 * terms["share"]

    def open_directed(self, actor, first, second):
        terms = self._terms(actor, first)
        return JobMarket, market.open_directed_call(named=[pick(second, MINERS)], **terms), 2 * terms["share"]

    def assign(self, actor, first, second):
        waiting = [job for job in self._jobs() if self._read(JobMarket, "job", job)["state"] == 1]
        return JobMarket, market.assign_call(pick(first, waiting, self._jobs()))

    def extend(self, actor, first, second):
        return JobMarket, market.extend_call(self._job(first, actor), pick(second, AMOUNTS))

    def top_up(self, actor, first, second):
        return JobMarket, market.top_up_call(self._job(first, actor)), pick(second, AMOUNTS)

    def raise_cap(self, actor, first, second):
        return JobMarket, market.raise_cap_call(self._job(first, actor), second // 9, pick(second, AMOUNTS))

    def close(self, actor, first, second):
        return JobMarket, market.close_call(self._job(first, actor))

    def refund(self, actor, first, second):
        return JobMarket, market.refund_call(self._job(first, actor))

    def commit(self, actor, first, second):
        job, k, _ = self._assignment(first, actor)
        # The liar has one voucher of the requester. The stranger's own keys sign any other.
        key, total = (SESSION, VOUCHER) if (job, k) == (1, 0) else (OUTSIDER, 10**5 * NOR)
        batch = self._next_batch(job, k, second)
        approval = sign_approval(key, self._domain, job, k, batch) if first % 2 else None
        return Settlement, market.commit_call(
            job, k, batch, total, sign_voucher(key, self._domain, job, k, total), approval
        )

    def commit_approved(self, actor, first, second):
        """This call and `approve` end with the fork ``wages``. The requester has signed nothing for them."""
        job, k, _ = self._assignment(first, actor)
        batch = self._next_batch(job, k, second)
        approval = sign_approval(OUTSIDER, self._domain, job, k, batch)
        return Settlement, market.commit_approved_call(job, k, batch, approval)

    def approve(self, actor, first, second):
        def is_unpaid(job: int, k: int, root: bytes) -> bool:
            places = self._read(JobMarket, "places", job)
            stored = k < len(places) and self._read(Settlement, "batch", places[k]["miner"], root)
            return stored and stored["count"] and not stored["paid"]

        # A reorganisation may have removed a batch's job.
        own = [each for each in self._parties.batches if each[0] in self._jobs()[1:] and is_unpaid(*each)]
        job, k, root = pick(first, own, [(1, 0, bytes(32))])
        batch = self._batches.get(root) or Made(root, 1, 1)
        approval = sign_approval(OUTSIDER, self._domain, job, k, batch)
        return Settlement, market.approve_call(job, k, [batch.root], [approval])

    def _next_batch(self, job: int, k: int, number: int) -> Made:
        fuel = max(1, pick(number, (1, NOR // 10, NOR, NOR, *AMOUNTS[:4])) // PRICE)
        index = self._read(JobMarket, "place", job, k)["next_index"]
        root = batch_root(job, k, index)
        if root not in self._batches:
            self._parties.batches.append((job, k, root))
        self._batches[root] = Made(root, fuel, fuel, first_index=index)
        return self._batches[root]

    def finalize(self, actor, first, second):
        """Only a batch from before the fork ``wages`` can be unpaid."""
        job, k, _ = self._assignment(first, actor)
        index = second % max(1, self._read(JobMarket, "place", job, k)["next_index"])
        return Settlement, market.finalize_call(job, k, [batch_root(job, k, index)])

    # ------------------------------------------------------------ MinerRegistry

    def register(self, actor, first, second):
        number = 2 + ACTORS.index(actor)
        proof = possession(self._access.genesis_root, actor, number)
        terms = b"peer", STRANGER_CAPACITY, PRICE
        return (
            MinerRegistry,
            MinerRegistry.encode("register", bls_key(number).public_key, proof, *terms),
            BOND_MIN,
        )

    def update(self, actor, first, second):
        return MinerRegistry, market.update_call("peer", first % 2 * STRANGER_CAPACITY, second % 3 * PRICE)

    def add_bond(self, actor, first, second):
        return MinerRegistry, MinerRegistry.encode("add_bond"), pick(first, AMOUNTS)

    def unbond(self, actor, first, second):
        amount = self._read(MinerRegistry, "miner", actor)["bond"] if first % 4 else pick(second, AMOUNTS)
        return MinerRegistry, MinerRegistry.encode("unbond", amount)

    def withdraw(self, actor, first, second):
        waiting = [miner for miner in MINERS if self._read(MinerRegistry, "miner", miner)["free_epoch"]]
        return MinerRegistry, MinerRegistry.encode("withdraw", pick(first, waiting * (second % 4), MINERS))

    def wake(self, actor, first, second):
        return MinerRegistry, market.wake_call()

    def suspend(self, actor, first, second):
        places = {miner: self._read(MinerRegistry, "miner", miner)["place"] for miner in MINERS}
        [bits] = self._read(Consensus, "asleep", 1)
        asleep = [miner for miner, place in places.items() if place and bits >> (place - 1) & 1]
        return MinerRegistry, market.suspend_call(pick(first, asleep * (second % 4), MINERS))

    # ------------------------------------------------------------ all contracts

    def claim(self, actor, first, second):
        contracts = JobMarket, Settlement, MinerRegistry
        contract = pick(first, [each for each in contracts if self._read(each, "owed", actor)], contracts)
        return contract, contract.encode("claim")

    def impersonate(self, actor, first, second):
        """Make a call that only another system contract may make."""
        juror = pick(second, JURORS).address
        contract, *call = pick(
            first,
            [
                (Court, "note_job", 2),
                (JobMarket, "reserve", 1, 0, LIAR.address, 10**12, 1, 10 * NOR),
                (JobMarket, "withdraw", NOR),
                (Settlement, "pay_host", actor, 1),
                (Settlement, "void", juror, bytes(32)),
                (MinerRegistry, "slash", juror, actor),
                (MinerRegistry, "penalise", juror, NOR, actor, NOR, actor),
                (MinerRegistry, "hold", actor),
            ],
        )
        return contract, contract.encode(*call)


CALLS = {
    "court": ("ask", "draw", "seal", "reveal", "settle", "claim_fees", "convict", "collect"),
    "market": (
        *("open", "open_directed", "assign", "extend", "top_up", "raise_cap", "close", "refund"),
        *("commit", "commit_approved", "approve", "finalize", "claim", "impersonate"),
    ),
    "registry": ("register", "update", "add_bond", "unbond", "withdraw", "wake", "suspend"),
}
