"""Nodes that serve snapshots without a socket, and the history that they serve."""

from noria.bindings.access import ChainAccessError
from noria.bindings.portal import calls as portal_calls
from noria.childchain.hub.calls import send_call
from noria.childchain.replica.chain import Replica
from noria.childchain.snapshots.download import load_snapshot
from noria.childchain.snapshots.server import SnapshotServer
from noria.execution.contract import Portal
from noria.execution.system_contracts import GATEWAY, PORTAL
from noria.network.errors import Refusal
from noria.primitives import rlp
from tests.childchain.follower.world import ALICE, CHILD, MALLORY, NOR, PAYEE

DAY = 86_400


class Node:
    """A replica's real server. Each further argument names a part, and a function that alters its answers."""

    def __init__(self, replica, url="http://honest.invalid", **alter) -> None:
        self.server, self.url, self.alter, self.asked = SnapshotServer(replica), url, alter, []

    async def ask(self, method, part, request, *, kind):
        self.asked.append(part)
        try:
            answer = await self.server.answer("client", part, bytes.fromhex(request[2:]))
        except Refusal as error:
            raise ChainAccessError(str(error)) from error
        return "0x" + self.alter.get(part, bytes)(answer).hex()


def flood_code(to) -> bytes:
    """Return initialisation code that withdraws its balance to an account, wei by wei."""
    data = send_call(0, to)
    stores = b"".join(
        b"\x7f" + data[i : i + 32].ljust(32, b"\0") + bytes([0x60, i, 0x52]) for i in (0, 32, 64)
    )
    # PUSH0, PUSH0, PUSH1 68, PUSH0, PUSH1 1, PUSH20 Gateway, GAS, CALL, POP.
    send = bytes.fromhex("5f5f60445f600173") + GATEWAY + bytes.fromhex("5af150")
    # JUMPDEST, the call, SELFBALANCE, PUSH1 start, JUMPI: it ends when the balance is gone.
    return stores + b"\x5b" + send + bytes([0x47, 0x60, len(stores), 0x57])


def flood(operator, key, to, count, ahead=0) -> bytes:
    """Sign a transaction with which a new contract makes `count` withdrawals of 1 wei, at most 250."""
    return operator.sign(key, b"", count, flood_code(to), 8_500_000, ahead)


def rows(change):
    """Alter the list at the start of an answer."""

    def alter(answer):
        first, *rest = rlp.decode(answer)
        return rlp.encode([change(first), *rest])

    return alter


async def opened(world, name="new", access=None) -> Replica:
    replica = await Replica.open(access or world.access, CHILD, world.folder / name)
    return await world.stack.enter_async_context(replica)


async def started(world, *nodes, **options) -> Replica:
    replica = await opened(world, **options)
    assert await load_snapshot(replica, nodes)
    await replica.sync()
    return replica


async def finalised(world) -> Replica:
    """Finalise all batches, and return the operator's replica."""
    replica = world.operator.replica
    replica.engine = getattr(replica.engine, "real", replica.engine)  # The extension takes no spy.
    history = replica.history
    await world.finalize(*map(history.batch, range(history.final_count() + 1, history.last_batch.n + 1)))
    await replica.sync()
    return replica


async def busy_history(world) -> Replica:
    """Finalise two withdrawals, a letter, two open requests, a failed local letter and a failed incoming one.

    A counter and a budget are 2, like the state of a failed letter.
    """
    operator = world.operator
    ask = portal_calls.ask_call(bytes(32), b"question", 50_000, PAYEE)
    await operator.commit(
        [operator.sign(ALICE, MALLORY.address, NOR), operator.sign(ALICE, PORTAL, 5, ask, ahead=1)]
    )
    (expiring,) = operator.replica.portal.open_requests(operator.replica.safe.hash)
    await world.parent.advance(2 * DAY)
    (queued,) = await world.parent.transact(
        ALICE, portal_calls.send_call(CHILD, PAYEE, b"in", 0), NOR, PORTAL
    )
    await operator.commit([world.withdrawal(), operator.sign(MALLORY, PORTAL, 2, ask)])
    steps = [
        (0, portal_calls.expire_call(expiring.id)),
        (0, Portal.encode("deliver", queued.entry.raw)),
        (1, portal_calls.send_call(0, PAYEE, b"out", 0)),
    ]
    await operator.commit([operator.sign(ALICE, PORTAL, *step, ahead=i) for i, step in enumerate(steps)])
    await operator.commit([world.withdrawal(), operator.sign(MALLORY, PORTAL, 9, ask)])
    return await finalised(world)


def contents(replica):
    """Return all that a snapshot must carry."""
    safe = replica.safe.hash
    requests = set(replica.portal.open_requests(safe))
    return (
        safe,
        replica.messages(),
        list(replica.sent_letters()),
        requests,
        replica.portal.failed_letters(safe),
    )
