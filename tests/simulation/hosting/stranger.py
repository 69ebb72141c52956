"""The stranger: an account, a contract and two miners. It makes any call, and its miners sign anything."""

from contextlib import suppress

from msgspec.structs import replace

from noria.bindings.access import ChainAccessError
from noria.bindings.transactions import sign_transaction
from noria.execution.system_contracts import HOSTING
from noria.hosting import messages as wire
from noria.hosting.heads import Certificate, Change, Head, Roots, Term, Write, draw_digest
from noria.hosting.host.entries import child
from noria.hosting.host.events import Entry, Finished, Note
from noria.hosting.hub import calls, money
from noria.hosting.hub.views import App
from noria.hosting.links import Links
from noria.hosting.protocol import app_protocol
from noria.hosting.state import state_of
from noria.hosting.version import Update
from noria.network.errors import Refusal
from noria.network.transport import Request
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from noria.work.files import manifest
from noria.work.units.ids import blob_id
from tests.contracts.hostile import HOSTILE
from tests.contracts.network import calldata
from tests.hosting.chain import PRICE, STRANGER, USE
from tests.simulation.hosting.stage import Stage
from tests.simulation.kernel.processes import Process
from tests.simulation.kernel.trace import say

FUNCTIONS = (
    *("open", "reset", "close", "enrol", "leave", "collect", "top_up", "top_up_for"),
    *("change", "draw", "assign", "refund", "claim", "reply"),
)
"""All functions of `Hosting`, and the one that sets how the stranger's contract answers a payment."""
CONTRACT_ROLE = 1
"""The role in which the stranger calls through its contract."""
GAS = 2_000_000
FEE = 10**12
DATA = b"five!"
STATES = [state_of([manifest.Entry("app/file", size, (blob_id(DATA),))], bytes(32)) for size in (5, 9)]
"""The second misstates its chunk's size."""
CHUNKS = {blob_id(DATA): DATA, **{each.id: each.manifest for each in STATES}}


def pick(choices, number: int):
    return choices[number % len(choices)]


class Stranger:
    """Turns small numbers into calls and messages, with whatever it has seen so far."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._chain = stage.chain
        self._keys = [stage.chain.miners[each] for each in stage.hostile]
        self.process = Process("stranger", stage.world.computer("stranger"))
        self.links: Links | None = None
        self._leases: dict[str, list[bytes]] = {}
        self._shown: dict[str, Certificate] = {}
        """The last head that an honest host has sent for each application."""
        self._counter = 0

    async def start(self) -> None:
        for number in (3, 4):
            self.links = await self._stage.connect(f"peer {number}")
            self.links.transport.serve(app_protocol(self._chain.access.genesis_root).name, self._answer)

    async def _answer(self, request: Request) -> bytes:
        call = wire.decode(request.data, wire.Call)
        if isinstance(call.body, wire.GetChunks) and CHUNKS.keys() >= set(call.body.ids):
            return wire.encode(wire.Chunks(tuple(CHUNKS[each] for each in call.body.ids)))
        if isinstance(call.body, wire.Replicate) and (head := wire.decode(call.body.data, Note).head):
            self._shown[call.name] = head
        raise Refusal("no")

    # ------------------------------------------------------------ calls

    async def call(self, functions: tuple[str, ...], name: str, a: int, b: int) -> None:
        """Send the first of these calls that the newest block would accept, or else the last."""
        access = self.links.access
        app = await self._chain.app(name)
        if app and any(app.lease) and app.lease not in self._leases.setdefault(name, []):
            self._leases[name].insert(0, app.lease)
        for function in functions:
            key, to, data, value = self._prepare(function, name, app, a, b)
            with suppress(ChainAccessError):
                await access.call(to, data, sender=key.address, value=value)
                break
        say(function, name, a, b)
        fields = {"nonce": await access.nonce(key.address), "tip": 1, "fee": FEE, "gas": GAS}
        raw = sign_transaction(key, chain_id=access.chain_id, to=to, value=value, data=data, **fields)
        with suppress(ChainAccessError):
            await access.send(raw)

    def _prepare(self, function: str, name: str, app: App | None, a: int, b: int) -> tuple:
        """Return a call's key, recipient, input and value. `a` selects the role, and `b` the arguments."""
        if function == "reply":
            inner = self._input(pick(("claim", "refund", "close", "assign"), a), name, app, b)
            return STRANGER, HOSTILE, calldata("reply(bool,address,bytes)", b % 2 == 0, HOSTING, inner), 0
        roles = [STRANGER.address, HOSTILE, *self._stage.hostile]
        role = pick(roles, a)
        if function in ("enrol", "leave", "collect") and a < 6:
            role = pick(self._stage.hostile, a)
        elif function in ("open", "reset", "close") and app and app.owner in roles and a < 6:
            role = app.owner
        data = self._input(function, name, app, b)
        value = {"open": money.least_budget(PRICE, USE), "top_up": NOR, "top_up_for": 1}.get(function, 0)
        if role == HOSTILE:
            return STRANGER, HOSTILE, calldata("forward(address,bytes)", HOSTING, data), value
        return self._chain.miners.get(role, STRANGER), HOSTING, data, value

    def _input(self, function: str, name: str, app: App | None, b: int) -> bytes:
        app_id = calls.app_id(name)
        honest = self._stage.honest
        own = self._stage.hostile
        allowed = pick([*([*own, each] for each in honest), [own[0], *honest[:2]], honest, []], b)
        pair = pick([own, own[::-1]], b)
        term = app.term if app else Term(bytes(32), tuple(own))
        match function:
            case "open":
                return calls.open_call(name, PRICE, pick((USE, USE, 0), b), allowed)
            case "reset":
                return calls.reset_call(app_id, allowed)
            case "enrol":
                return calls.enrol_call(pick((16, 16, 1, 0), b))
            case "collect":
                return calls.collect_call(
                    app_id, self._head_to_collect(name, pair, b), pick((2**200, 1, 0), b)
                )
            case "top_up_for":
                return calls.top_up_call(app_id, app.owner if app and b else HOSTILE)
            case "change":
                new = Term(term.lease, tuple(pair), term.number + 1, term.hash, blake3(bytes([b])))
                return calls.change_call(app_id, Change(new, self._chain.sign(new.hash, pair)))
            case "draw":
                third = next((host for host in app.hosts if host not in own), own[0]) if app else own[0]
                digest = draw_digest(term.hash, app.draws if app else 0, third)
                signers = term.members if set(term.members) == set(own) else own
                return calls.draw_call(app_id, list(self._chain.sign(digest, signers).values()))
            case "claim":
                return calls.claim_call()
        return getattr(calls, f"{function}_call")(app_id)

    def _head_to_collect(self, name: str, pair: list[bytes], b: int) -> Certificate:
        """Complete a head that the honest members have signed, or else make one up."""
        if shown := self._shown.get(name):
            signatures = shown.signatures | self._chain.sign(shown.head.hash, pair)
            if b % 2 and signatures.keys() >= set(shown.head.members):
                return Certificate(shown.head, signatures)
        lease = pick(self._leases.get(name) or [bytes(32)], b // 6)
        head = Head(lease, tuple(pair), time=self._chain.now() + pick((0, money.DAY, 0, -5), b))
        return Certificate(head, self._chain.sign(head.hash, pair))

    # ------------------------------------------------------------ messages

    async def show(self, name: str, a: int, b: int) -> None:
        """Have both miners show a head to an honest host, and list that host in the next one."""
        app = await self._chain.app(name)
        if app is None or not (honest := [host for host in app.hosts if host in self._stage.honest]):
            return
        host = pick(honest, a)
        signed = Update(1, STATES[0].id).signed(app.lease, self._owner_key(app)).encode()
        malformed = signed[:-1], b"", signed[:-2] + b"\0" + signed[-1:], b"\xc0"
        update = pick((signed, *malformed, await self.native_update(name)), b)
        roots = Roots(STATES[0].id, pick(STATES, a).id, STATES[0].id, pick((0, 0, 2**62 - 1), a), update)
        self._counter += 1
        own = self._stage.hostile
        term = app.term
        head = Head(app.lease, term.members, term.hash, self._counter, time=self._chain.now(), roots=roots)
        head = replace(head, recent=blake3(b""))
        base = Certificate(head, self._chain.sign(head.hash, own))
        write = Write(head.time, bytes(16))
        listing = child(Entry(base), term, (*term.members[:2], host), write, Finished(roots)).head
        proposal = Certificate(listing, self._chain.sign(listing.hash, own))
        note = wire.Replicate(wire.encode(Note(term.hash, 1.0, None, proposal, base, write, b"")))
        for key in self._keys:
            await self._stage.ask(self.links, key, host, name, note)

    async def ask(self, name: str, host: int, body: wire.Body) -> bytes:
        """Call an honest host as the owner, if the stranger is that, and else as its account."""
        app = await self._chain.app(name)
        address = pick(app.hosts, host) if app and app.hosts else None
        if address not in self._stage.honest:
            address = pick(self._stage.honest, host)
        return await self._stage.ask(self.links, self._owner_key(app), address, name, body)

    async def native_update(self, name: str) -> bytes:
        """Return an order that makes an application a service, to which no honest host has consented."""
        app = await self._chain.app(name)
        update = Update(1, STATES[0].id, is_native=True)
        return update.signed(app.lease if app else bytes(32), self._owner_key(app)).encode()

    def _owner_key(self, app: App | None) -> PrivateKey:
        return self._chain.miners.get(app and app.owner, STRANGER)
