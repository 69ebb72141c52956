"""A seeded search in which proposers set the free fields of valid blocks to their extremes.

After such blocks, honest nodes must answer RPC, restart, build and finalise. New nodes must then sync.

    python -m tests.chain.invariants.extreme_blocks --seconds 3600
"""

import argparse
import json
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from types import SimpleNamespace
from unittest import mock

from noria._core import BlockAttributes, decode_transactions
from noria.chain.validator import duties as validator_duties
from noria.consensus.validity import Rejected
from noria.consensus.votes.messages import AGGREGATES_MAX
from noria.execution.accounts import dev_accounts
from noria.execution.spec.chain_spec import GenesisAccount
from noria.execution.spec.forks import HANDOVER
from noria.execution.system_contracts import NORIA_CONTRACTS, SYSTEM_CALLER
from noria.node.logs import configure_logging
from noria.node.services.market_access import NodeAccess
from noria.node.storage.node_folder import NodeFolder
from noria.node.view import NodeView
from noria.rpc import Backend, RpcConfig
from noria.rpc.context import Context, Services
from noria.rpc.dispatch import Dispatcher
from noria.rpc.methods import registry_for
from tests.chain.harness import address
from tests.chain.invariants.any_transactions import BURNER, CODES
from tests.chain.invariants.histories import EPOCH, MINERS, SMALL, Histories
from tests.chain.transfers import transfer
from tests.contracts.network import with_handover
from tests.differential.assembly import assemble

MANY_LOGS, LONG_LOGS = b"\xd0" * 20, b"\xd1" * 20
LOGGERS = {
    MANY_LOGS: bytes.fromhex(
        "5b" + "5f5fa0" * 50 + "5a614e20105f5700"
    ),  # Empty logs, until 20,000 gas are left.
    LONG_LOGS: assemble("JUMPDEST 8000 0 LOG0 GAS 66000 LT 0 JUMPI STOP"),
}
HANDOVER_SLOTS = (0, EPOCH + 1, 10**6)
"""The fork begins at genesis, during a history, or after it."""
TRANSACTION_GAS_MAX = 2**24
FILLINGS = {
    "most transactions": lambda gas: {"gas": 21_000, "tip": 0},
    "highest tips": lambda gas: {"gas": 21_000, "fee": 10**13, "tip": 10**13},
    "most logs": lambda gas: {"to": MANY_LOGS},
    "longest logs": lambda gas: {"to": LONG_LOGS},
    "most data": lambda gas: {"data": bytes((gas - 21_000) // 10)},
    "out of gas": lambda gas: {"to": BURNER},
    "largest code": lambda gas: {"to": b"", "data": assemble("24576 0 RETURN")},
}
"""The fields of a transaction that may use this much gas. A block repeats it until it is full."""
RECIPIENTS = [
    [bytes(20), b"\xff" * 20, SYSTEM_CALLER],
    [number.to_bytes(20) for number in (1, 9, 17, 256)],
    [*NORIA_CONTRACTS.values()],
    [*CODES, *LOGGERS],
]


@dataclass(frozen=True)
class Choices:
    """What a proposer chooses. `gas_step` is a direction, and `depth` counts the blocks that it ignores."""

    gas_step: int = 0
    fee_recipient: bytes = bytes(20)
    extra_data: bytes = b""
    filling: str | None = None
    votes: str = "all"
    has_evidence: bool = True
    depth: int = 0

    def __str__(self):
        shown = {name: each.hex() if isinstance(each, bytes) else each for name, each in vars(self).items()}
        return str(shown)

    @classmethod
    def draw(cls, dice):
        return cls(
            gas_step=dice.choice([-1, 0, 1]),
            fee_recipient=dice.choice(dice.choice(RECIPIENTS)),
            extra_data=dice.choice([b"", b"\0", b"\x80", bytes(32), b"\xff" * 32]),
            filling=dice.choice([None, *FILLINGS]),
            votes=dice.choice(["all", "none", "reversed", "single", "repeated"]),
            has_evidence=dice.choice([False, True]),
            depth=dice.choice([0, 0, 0, 0, 1, 1_000]),
        )


class ExtremeBlocks(Histories):
    """A history under all forks. Proposers can move the gas limit only before `handover_slot`.

    `gas_max` bounds the transactions of an extreme block, to save time.
    """

    def __init__(self, gas_max, handover_slot):
        super().__init__()
        self.handover_slot = handover_slot
        self.gas_max = gas_max

    def specification(self):
        spec = super().specification()
        loggers = {account: GenesisAccount(nonce=1, code=code) for account, code in LOGGERS.items()}
        return with_handover(replace(spec, alloc={**spec.alloc, **loggers}), self.handover_slot)

    def round(self):
        """Make a few extreme blocks in a row, and demand that the honest nodes go on."""
        self.time_passes(self.dice.randrange(1, EPOCH))
        if self.dice.randrange(4) == 0:
            self.the_guilty_votes_twice({0})
        for _ in range(self.dice.randint(1, 4)):
            self.do(self.extreme_block(Choices.draw(self.dice)))
        self.one_is_started_again(self.dice.randrange(MINERS), self.dice.choice([False, True]))
        self.do(self.finalise())

    async def extreme_block(self, choices):
        """Let the next slot's winners make these choices, and read their blocks over RPC."""
        print(f"slot {self.slot}: {choices}")
        self.writer.holders.add(choices.fee_recipient)
        before = set(self.made)
        with ExitStack() as stack:
            stack.enter_context(mock.patch.object(validator_duties, "BlockAttributes", dict))
            for node in self.nodes:
                votes, evidence = node.operations.votes, node.operations.evidence
                changes = [
                    (node.execution, "build", partial(self.build, node, choices)),
                    (votes, "select", partial(select_votes, votes.select, choices.votes)),
                ]
                if not choices.has_evidence:
                    changes.append((evidence, "select", lambda *_: ((), ())))
                if choices.depth:
                    changes.append((node.miner, "propose", partial(propose_behind, node, choices.depth)))
                for change in changes:
                    stack.enter_context(mock.patch.object(*change))
                node.findings.clear()
            await self.network.run_until(lambda: self.made.keys() - before, 5 * EPOCH)
        assert not [each for node in self.nodes for each in node.findings if isinstance(each, Rejected)]
        node = self.dice.choice(self.nodes)
        for root in self.made.keys() - before:
            # Finality can discard a block on an old parent at once.
            if root in node.chain.tree or not choices.depth:
                await read_over_rpc(node, self.made[root].state.payload.block_hash)

    async def build(self, node, choices, fields, *, deadline_seconds):
        """Build a payload from transactions that need not pass a mempool."""
        parent = node.execution.pool_head
        limit = fields["gas_limit"]
        if not self.network.spec.is_active(HANDOVER, fields["timestamp"]):
            limit = parent.gas_limit + choices.gas_step * (parent.gas_limit // 1024 - 1)
        fields |= {
            "gas_limit": limit,
            "fee_recipient": choices.fee_recipient,
            "extra_data": choices.extra_data,
        }
        sender = dev_accounts()[0]
        nonce = node.engine.account(parent.hash, sender.address).nonce
        left = min(limit, self.gas_max)
        raws = []
        while choices.filling and left >= 21_000:
            gas = min(left, TRANSACTION_GAS_MAX)
            shape = {"gas": gas, "value": 0} | FILLINGS[choices.filling](gas)
            raws.append(transfer(sender, nonce + len(raws), **shape))
            left -= shape["gas"]
        built = node.engine.build(parent.hash, BlockAttributes(**fields), decode_transactions(raws))
        assert built.transaction_hashes or not raws, built.rejected
        return built

    async def finalise(self):
        """Wait until a later block is final. If one miner has left and one is in jail, this takes LEAK."""
        epoch = self.slot // EPOCH
        for _ in range(3 * SMALL.leak_epochs * EPOCH):
            await self.pass_slots(1)
            if all(node.chain.tree.final.epoch > epoch for node in self.nodes):
                return
        head = self.nodes[0].chain.head.node
        raise AssertionError(f"finality has halted: in slot {self.slot}, the head is of slot {head.slot}")

    async def come_together(self):
        """No partition has to heal, so the replays can begin at once."""
        for node in self.nodes:
            node.mute = True

    def check_supply(self, node):
        # A reward for the system's caller leaves the pool and reaches no account.
        if SYSTEM_CALLER not in self.writer.holders:
            super().check_supply(node)


def select_votes(select, shape, scheme, finality, voting_set_of, may_vote):
    """Return the aggregates that an honest proposer's `select` gives, in another shape."""
    of = partial(select, scheme, finality, voting_set_of)
    if shape == "single":
        voters = filter(may_vote, map(address, range(MINERS)))
        return tuple(aggregate for voter in voters for aggregate in of(voter.__eq__))
    votes = of(may_vote)
    repeated = (votes * AGGREGATES_MAX)[:AGGREGATES_MAX]
    return {"all": votes, "none": (), "reversed": votes[::-1], "repeated": repeated}[shape]


async def propose_behind(node, depth, slot):
    """Propose on an ancestor of the head, at most as old as the final block."""
    tree = node.chain.tree
    async with node.chain.lock:
        parent = node.chain.head
        for _ in range(depth):
            if parent.root != tree.final.root:
                parent = tree.get(parent.node.parent_root)
        if plan := node.miner._plan(tree.view(parent.root), slot):
            await node.execution.switch_to(parent.payload_hash)
            await node.miner._make(plan, parent)
            await node.chain.update_head()


def rpc_of(node):
    """Return a function that calls a node's RPC methods with the default limits, without a socket."""

    async def inline(function, *arguments, **named):
        return function(*arguments, **named)

    transport = SimpleNamespace(peer_id="own", peers=list, addresses=[])
    access = NodeAccess(node.chain, transport)
    parts = {
        "chain": node.chain,
        "execution": node.execution,
        "engine": node.engine,
        "spec": node.network.spec,
    }
    view = NodeView(
        SimpleNamespace(**parts, access=access, folder=NodeFolder(node.folder), transport=transport)
    )
    config = RpcConfig()
    methods = registry_for(development=False, consensus=True)
    services = Services(Backend(node.execution, "test", consensus=view), config, methods)
    services.workers.run = inline
    dispatcher = Dispatcher(methods, config.max_batch, config.max_response_bytes, config.request_seconds)

    async def call(method, *parameters):
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}).encode()
        answer = json.loads(await dispatcher.answer(body, Context(services, "test")))
        assert "error" not in answer, (method, answer)
        return answer["result"]

    return call


async def read_over_rpc(node, block_hash):
    rpc = rpc_of(node)
    name = "0x" + block_hash.hex()
    block = await rpc("eth_getBlockByHash", name, True)
    receipts = await rpc("eth_getBlockReceipts", name)
    assert len(receipts) == len(block["transactions"])
    logs = sum(len(receipt["logs"]) for receipt in receipts)
    print(f"  {len(receipts)} transactions, {logs} logs, {int(block['size'], 16)} bytes")
    assert len(await rpc("eth_getLogs", {"blockHash": name})) == logs
    if node.engine.is_canonical(block_hash):
        assert (
            len(await rpc("eth_getLogs", {"fromBlock": block["number"], "toBlock": block["number"]})) == logs
        )
        for method in ("noria_getBlock", "noria_getCertificate", "noria_events"):
            await rpc(method, block["number"])
    await rpc("eth_feeHistory", "0x4", "latest", [0, 50, 100])
    await rpc("eth_estimateGas", {"to": "0x" + "51" * 20})
    for method in ("eth_gasPrice", "noria_finality", "noria_weights"):
        await rpc(method)


@contextmanager
def history(seed, gas_max=2**64):
    """Give a running network. At the end, new nodes sync its blocks and verify them."""
    machine = ExtremeBlocks(gas_max, HANDOVER_SLOTS[seed % len(HANDOVER_SLOTS)])
    try:
        machine.begin(seed)
        yield machine
    finally:
        machine.teardown()


def main():
    parser = argparse.ArgumentParser(description="Search for a valid block that stops honest nodes.")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--seconds", type=float, default=60)
    options = parser.parse_args()
    configure_logging("error")
    end = time.monotonic() + options.seconds
    seed = options.first_seed
    while time.monotonic() < end:
        print(f"seed {seed}", flush=True)
        with history(seed) as machine:
            for _ in range(3):
                machine.round()
        seed += 1
    print(f"no fault in seeds {options.first_seed} to {seed - 1}")


if __name__ == "__main__":
    main()
