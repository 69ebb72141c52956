"""What holds after each block, and what holds in the end."""

from noria.bindings.access import ChainAccessError
from noria.bindings.transactions import sign_transaction
from noria.childchain.follower.duties import LEAVER_DUTIES
from noria.childchain.hub import calls, events, views
from noria.childchain.replica.chain import Replica
from noria.execution.spec.chain_spec import DEV_BALANCE
from noria.execution.system_contracts import CHAIN_HUB, GATEWAY
from noria.primitives.types import NOR
from tests.contracts.hostile import HOSTILE
from tests.simulation.children.stage import USER, USERS_WEI, WATCHER, Stage
from tests.simulation.children.stranger import CHILD, STRANGER, Record

WITHDRAWN_WEI = USERS_WEI - NOR
"""The rest pays for the gas."""
RECIPIENT = b"\x42" * 20
LEAVING_ROUNDS_MAX = 60


async def check_block(stage: Stage) -> None:
    require = stage.world.require
    record = stage.stranger.record
    for batch in record.live[: record.final_count]:
        require(stage.stranger.is_true(batch), "no false batch becomes final", f"batch {batch.n}")
    happened = stage.chain.events
    for event in happened:
        if isinstance(event, events.Slashed):
            batch = record.batches[event.batch_hash]
            require(not _rests_on_truth(stage, event), "no true batch is slashed", f"batch {batch.n}")
    held = stage.chain.balance(CHAIN_HUB)
    due = await _liabilities(stage)
    require(held == due, "the hub holds what it owes", f"{held} wei for {due}")


def _rests_on_truth(stage: Stage, slashed: events.Slashed) -> bool:
    """Return whether a slashed batch and all before it were true, so that the watcher had to prove it."""
    happened = stage.chain.events
    before = Record.of(happened[: happened.index(slashed)])
    return all(map(stage.stranger.is_true, before.live[: slashed.n]))


async def _liabilities(stage: Stage) -> int:
    chain = stage.chain
    due = sum(each.deposit for each in stage.stranger.record.open_challenges.values())
    for account in (STRANGER.address, HOSTILE, WATCHER.address):
        due += await views.read_owed(chain, account)
    for child in range(1, await views.read_count(chain) + 1):
        state = await views.read_child(chain, child)
        queued = [each for each in chain.events if isinstance(each, events.Queued) and each.child == child]
        due += state.locked + state.bond + state.slashed
        due += sum(each.fee for each in queued[state.final_inbox :])
    return due


async def let_the_user_leave(stage: Stage) -> None:
    """The stranger only finalises what it can. The watcher does the rest for the user's withdrawal."""
    chain = stage.chain
    replica = stage.watcher.replica
    withdrawal = sign_transaction(
        USER,
        chain_id=replica.engine.chain_id,
        nonce=0,
        tip=0,
        fee=7,
        gas=200_000,
        to=GATEWAY,
        value=WITHDRAWN_WEI,
        data=calls.send_call(0, RECIPIENT),
    )
    await stage.settle()
    chain.attempt(USER, CHAIN_HUB, calls.force_call(CHILD, withdrawal, 80_000), 10 * NOR)
    stage.watcher.duties = LEAVER_DUTIES
    for _ in range(LEAVING_ROUNDS_MAX):
        for batch in stage.stranger.record.pending:
            if not stage.stranger.send(calls.finalize_call(batch)):
                break
        await stage.settle()
        if (end := stage.next_end()) is None:
            break
        chain.next_time = end
    if proof := replica.message_proof(0):
        chain.attempt(USER, CHAIN_HUB, calls.claim_call(CHILD, proof.batch.n, proof.message, proof.path))
    await stage.mine()


async def check_end(stage: Stage) -> None:
    require = stage.world.require
    chain = stage.chain
    newcomer = await Replica.open(chain.access, CHILD, stage.world.folder / "newcomer")
    for replica in (stage.watcher.replica, newcomer):
        try:
            await replica.sync()
        except ChainAccessError as error:
            require(False, "every follower reads on", error)
        record = stage.stranger.record
        seen = [replica.history.batch(n) for n in range(1, len(record.live) + 2)]
        require(seen == [*record.live, None], "every follower reads on", "it has other batches")
    require(chain.balance(RECIPIENT) == WITHDRAWN_WEI, "the user gets its money out", stage.watcher.problem)
    wealth = chain.balance(WATCHER.address) + await views.read_owed(chain, WATCHER.address)
    lost = DEV_BALANCE - wealth - chain.gas_wei(WATCHER.address)
    require(lost <= 0, "the watcher loses no deposit", f"{lost} wei")
