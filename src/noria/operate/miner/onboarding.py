"""The steps before a miner works: sync, fund the account and register."""

from __future__ import annotations

import asyncio
import time
from dataclasses import asdict
from typing import Final

from noria.account.funding.sponsors import PaymentUnconfirmed
from noria.account.wallet import FaucetsDecline, GroupDeclines, NoFaucet, request_funds
from noria.bindings.access import CallReverted, ChainAccess, ChainAccessError
from noria.bindings.attestation_registry import read_unbonded_terms
from noria.bindings.market.calls import update_call
from noria.bindings.market.values import MinerTerms
from noria.bindings.market.views import has_wages, read_floor_price, read_miner_terms
from noria.bindings.miner_list import read_inactive
from noria.bindings.sending import TransactionOverdue, TransactionReverted, balance_for, send_transaction
from noria.execution.contract import MinerRegistry
from noria.execution.spec.forks import ENCLAVES
from noria.execution.system_contracts import MINER_REGISTRY
from noria.market.faucet_answers import WALLET_WEI_MAX
from noria.market.miner.capacity import default_capacity
from noria.market.registry_changes import LAST_QUARTER, ONCE_AN_EPOCH, WHY_CLOSED, send_change
from noria.market.standing import MinerStanding, read_standing
from noria.node.full import FullNode
from noria.operate.miner.events import WARNING_EVENT, EventReporter, enclave_line
from noria.operate.miner.folder import MinerIdentity
from noria.operate.miner.network import NetworkTarget, host_and_port
from noria.operate.miner.options import MiningOptions
from noria.operate.miner.registry.ask_price import price_warning, read_market_prices
from noria.operate.miner.registry.registration import register_call, with_reserve
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import count_of, per_core_hour
from noria.primitives.times import format_time
from noria.primitives.types import NOR, Address, Wei

GAS_RESERVE: Final = Wei(2 * NOR)
"""Funds for gas, requested in addition to the bond."""
POLL_SECONDS: Final = 1.0
ASK_AGAIN_SECONDS: Final = 60.0
"""Pause after all of a public network's faucets have refused. They may be down, busy or out of bonds."""
DIAL_SECONDS: Final = 3.0
"""Time for a handshake on a slow line. Only after it do the peers count as silent."""
PEERS_SECONDS: Final = 30.0
"""Longest wait of a new miner for its first peer. A registered miner keeps dialling."""
ENCLAVE_SECONDS: Final = 3_600.0
"""Longest wait of a miner without a bond for the start and the registration of its enclave."""
HALTED_SLOTS: Final = 16
"""After so many slots without a block, a transaction cannot expect one, and the terms are not changed."""


class _RegisteredBefore(OperationError):
    """The chain shows an earlier registration of a miner that seemed new."""


class MinerOnboarding:
    """The steps that sync, fund and register a miner, and keep its terms as its owner has set them.

    Parameters
    ----------
    full
        The miner's node, already started.
    identity
        The miner's keys.
    options
        The terms that the owner wants.
    target
        The network to join.
    reporter
        Destination of events and warnings.
    """

    def __init__(
        self,
        full: FullNode,
        identity: MinerIdentity,
        options: MiningOptions,
        target: NetworkTarget,
        reporter: EventReporter,
    ) -> None:
        self.address = identity.account.address
        self.has_bond = True
        self._full = full
        self._access = full.access
        self._account = identity.account
        self._key = identity.key
        self._options = options
        self._target = target
        self._reporter = reporter
        self._parameters = full.spec.parameters
        self._has_new_terms = False
        self._awaits_bond = False
        self._refused_epoch = -1
        self._declined_at: float | None = None
        """When the last request ended, if a public network's faucets certainly paid nothing for it."""

    async def run(self) -> None:
        """Sync, and register unless the miner is registered."""
        if self._full.market is None:
            raise OperationError(
                f"the chain {self._target.chain.name} has no market: choose a network that accepts jobs"
            )
        await self.catch_up()
        if self._options.no_bond:
            await self._register_unbonded()
        else:
            await self.register()

    async def catch_up(self) -> None:
        """Wait for genesis, for peers, and for the node to sync."""
        full = self._full
        reporter = self._reporter
        begins = full.spec.timestamp
        alone_seconds = 0.0
        while True:
            at = full.chain.status
            now = time.time()
            if begins > now and at.head_height:
                reporter.wait(
                    "clock",
                    f"this machine's clock shows a time before the chain's start at {format_time(begins)}: "
                    "synchronise the clock (NTP)",
                )
            elif begins > now:
                reporter.wait(
                    "genesis", f"the chain starts in {begins - now:.0f} s", seconds=round(begins - now)
                )
            elif not full.sync.peers and (self._target.peers or full.config.mdns):
                await self._report_no_peers(alone_seconds)
                alone_seconds += POLL_SECONDS
            elif missing := full.sync.missing_history:
                reporter.wait("history", missing, reason=missing)
            elif full.sync.is_far_behind and not full.splits.problem:
                goal = full.sync.goal
                reporter.wait("sync", f"syncing: height {at.head_height} of {goal}",
                          height=at.head_height, goal=goal)  # fmt: skip
            else:
                peers = len(full.sync.peers)
                reporter.report(
                    "synced",
                    f"synced to height {at.head_height} with {count_of(peers, 'peer')}",
                    height=at.head_height,
                    peers=peers,
                )
                return
            await asyncio.sleep(POLL_SECONDS)

    async def _report_no_peers(self, waited_seconds: float) -> None:
        asked = list(self._target.peers)
        where = ", ".join(map(host_and_port, asked[:4])) or "the local network (mDNS)"
        registered = await self._access.contact(self.address) is not None
        if not registered and waited_seconds >= PEERS_SECONDS:
            raise OperationError(
                f"no peer answered within {PEERS_SECONDS:g} s at {where}: check that a node of this chain "
                "runs there, listens beyond 127.0.0.1 and has its port open"
            )
        state = "connecting to" if waited_seconds < DIAL_SECONDS else "no answer from"
        text = f"waiting for peers: {state} {where}"
        self._reporter.wait("peers", text, peers=asked, registered=registered)

    def report_enclave(self) -> None:
        """Report the enclave's state if it has changed."""
        if self._full.enclave is not None:
            status = self._full.enclave.status()
            until = status.pop("registeredUntil")
            self._reporter.wait("enclave", enclave_line(status, until), **status, registered_until=until)

    async def register(self) -> None:
        """Register a new miner, or update a registered one's terms.

        A miner that has ever been registered pays no bond here, whatever its options say, because a service
        repeats them at each start. The chain decides this and not the folder, which may be an old backup.
        """
        may_pay = self._options.bond is not None or not self._options.had_no_bond
        if may_pay and not (await self._standing()).was_registered:
            try:
                await self._register_new()
            except (ChainAccessError, _RegisteredBefore):
                # The transaction of an interrupted run may have registered the miner meanwhile.
                if not (await self._standing()).was_registered:
                    raise
        elif (terms := await read_miner_terms(self._access, self.address)) and terms.bond:
            await self._resume(terms)
        terms = await read_miner_terms(self._access, self.address)
        if terms is None or not terms.bond:
            await self._await_bond()
            return
        self._reporter.report(
            "registered",
            f"registered with a bond of {exact_amount(terms.bond)}; asking {terms.ask_price:,} wei "
            f"per fuel, {per_core_hour(terms.ask_price)}",
            bond_wei=str(terms.bond),
            ask_price_wei=str(terms.ask_price),
            capacity=terms.capacity,
        )
        await self.compare_price(terms.ask_price)
        if self._full.jury is not None:
            await report_shares(self._reporter, self._access, terms)

    async def _standing(self) -> MinerStanding:
        return await read_standing(self._access, asdict(self._parameters), self.address)

    async def _await_bond(self) -> None:
        """Go on without a bond. The node still collects earnings, and serves its owner's commands."""
        self._awaits_bond = True
        standing = await self._standing()
        self._reporter.report(
            "registered" if standing.is_registered or standing.has_enclave else standing.state.value,
            f"{standing.summary}. It bonds again only if you run `noria miner bond`",
            bond_wei="0",
            ask_price_wei=str(standing.ask_price),
            capacity=0,
        )

    async def _require_new(self, nonce: int) -> None:
        """Look again, because a node that seemed to be in sync may have caught up only now.

        If the node is still behind an earlier registration, the chain has used `nonce`, and refuses it.
        """
        if (await self._standing()).was_registered:
            raise _RegisteredBefore("this miner has been registered before: run `noria miner bond`")

    async def _register_unbonded(self) -> None:
        """Get funds for gas, and wait until the node has registered its enclave."""
        address = self.address
        enclave = self._full.enclave
        assert enclave is not None
        if await read_miner_terms(self._access, address) is not None:
            self._reporter.warn("--no-bond has no effect until `noria miner exit` has withdrawn the bond")
            await self.register()
            return
        self.has_bond = False
        if not self._full.spec.is_active(ENCLAVES, int(time.time())):
            raise BadArgument(
                f"--no-bond needs the fork `enclaves`, which {self._target.chain.name} has not activated:"
                " mine with a bond"
            )
        await self._full.check_reachable()
        await self._fund(0)
        end = time.monotonic() + ENCLAVE_SECONDS
        while (entry := enclave.registration.entry) is None:
            if time.monotonic() > end:
                reason = enclave.problem or "the chain makes no blocks"
                raise OperationError(f"the enclave was not registered within {ENCLAVE_SECONDS:g} s: {reason}")
            await asyncio.sleep(POLL_SECONDS)
            self.report_enclave()
        price = entry.ask_price
        text = f"registered without a bond; asking {price:,} wei per fuel, {per_core_hour(price)}"
        self._reporter.report("registered", text, bond_wei="0", ask_price_wei=str(price), capacity=0)
        if await read_unbonded_terms(self._access, address) is None:
            self._reporter.warn(f"nobody can hire this miner now: {enclave.problem or 'it is in jail'}")
        await self.compare_price(price)

    async def compare_price(self, ask_price: int) -> None:
        """Warn if the ask price is too high to get work."""
        try:
            prices = await read_market_prices(self._access, self.address)
        except ChainAccessError:
            return  # the comparison is only advisory
        if text := price_warning(ask_price, prices):
            self._reporter.report(
                "price",
                f"{text}; run `noria mine` again with a lower --ask-price",
                ask_price_wei=str(ask_price),
                most_wei=str(prices.max_price),
                others_wei=None if prices.others is None else str(prices.others),
            )

    async def _register_new(self) -> None:
        parameters = self._parameters
        options = self._options
        minimum = parameters.bond_min_wei
        default = minimum if self._full.jury is None else with_reserve(minimum)
        bond = default if options.bond is None else options.bond
        if bond < minimum:
            raise BadArgument(
                f"--bond {exact_amount(bond)} is below the chain's minimum of {exact_amount(minimum)}"
            )
        capacity = await self._capacity(bond)
        ask = options.ask if options.ask is not None else await read_floor_price(self._access)
        # An unreachable miner would be drawn for jobs that it cannot receive.
        await self._full.check_reachable()
        await self._fund(bond)
        call = register_call(
            self._access.genesis_root,
            self.address,
            self._key,
            self._full.transport.peer_id,
            capacity,
            ask,
        )
        self._announce("register")
        await send_change(
            self._access,
            self._account,
            call,
            value=bond,
            epoch_seconds=parameters.slot_seconds * parameters.epoch_slots,
            say=lambda line: self._reporter.report("postponed", line, epoch=self._full.chain.status.epoch),
            before_signing=self._require_new,
        )

    async def _resume(self, terms: MinerTerms) -> None:
        """Resume a registered miner, and update its terms if necessary. The node itself reactivates it."""
        options = self._options
        if options.bond is not None and options.bond != terms.bond:
            self._reporter.warn(
                f"--bond has no effect on a registered miner, whose bond stays {exact_amount(terms.bond)}"
                + (": raise it with `noria miner bond --total`" if options.bond > terms.bond else "")
            )
        peer = self._full.transport.peer_id
        capacity = terms.capacity if options.capacity is None else await self._capacity(terms.bond)
        ask = terms.ask_price if options.ask is None else options.ask
        self._has_new_terms = (capacity, ask, peer) != (terms.capacity, terms.ask_price, terms.peer)
        is_inactive = terms.index is not None and await read_inactive(self._access, terms.index)
        if self._makes_blocks and (self._has_new_terms or is_inactive):
            await self._fund(0)
            await self.change_terms()

    @property
    def _makes_blocks(self) -> bool:
        """Whether a transaction can expect a block. A halted chain needs this node to keep running."""
        status = self._full.chain.status
        return status.slot - status.head_slot <= HALTED_SLOTS

    async def change_terms(self) -> None:
        """Send any pending update of the terms. The registry accepts one per epoch, and none at its end."""
        if self._awaits_bond and (terms := await read_miner_terms(self._access, self.address)) and terms.bond:
            self._awaits_bond = False
            await self.register()
        epoch = self._full.chain.status.head_slot // self._parameters.epoch_slots
        if not self._has_new_terms or epoch <= self._refused_epoch or not self._makes_blocks:
            return
        options = self._options
        duty = self._full.registry_duty
        assert duty is not None, "a mining node keeps its registration"
        terms = await read_miner_terms(self._access, self.address)
        if terms is None or not terms.bond:
            self._awaits_bond = True
            return
        call = update_call(
            self._full.transport.peer_id,
            await duty.capacity(terms) if options.capacity is None else options.capacity,
            terms.ask_price if options.ask is None else options.ask,
        )
        self._announce("change its terms")
        try:
            await send_transaction(self._access, self._account, MINER_REGISTRY, call)
        except (TransactionReverted, TransactionOverdue):
            return  # It came too late, or after the node's own update. The next attempt shows which.
        except CallReverted as error:
            if error.reason not in (LAST_QUARTER, ONCE_AN_EPOCH):
                raise
            self._refused_epoch = epoch
            why = WHY_CLOSED if error.reason == LAST_QUARTER else "terms can change only once per epoch"
            self._reporter.report(
                "postponed", f"{why}: the update is postponed to the next epoch", epoch=epoch
            )
            return
        self._has_new_terms = False
        terms = await read_terms(self._access, self.address)
        self._reporter.report(
            "terms",
            f"now asking {terms.ask_price:,} wei per fuel, {per_core_hour(terms.ask_price)}",
            ask_price_wei=str(terms.ask_price),
            capacity=terms.capacity,
        )
        await self.compare_price(terms.ask_price)

    async def _capacity(self, bond: int) -> int:
        """Return the capacity to register, in fuel per epoch."""
        parameters = self._parameters
        covered = bond // parameters.bond_per_capacity_wei
        if self._options.capacity is None:
            seconds = parameters.slot_seconds * parameters.epoch_slots
            return default_capacity(
                self._full.config.job_workers, seconds, covered, has_wages=await has_wages(self._access)
            )
        if self._options.capacity > covered:
            needed = exact_amount(self._options.capacity * parameters.bond_per_capacity_wei)
            raise BadArgument(
                f"--capacity {self._options.capacity} needs a bond of {needed}: offer at most {covered},"
                " or raise the bond with `noria miner bond`, or a new miner's with --bond"
            )
        return self._options.capacity

    async def _fund(self, bond: int) -> None:
        """Use the faucet, or wait for a transfer, until the account can pay the bond and gas."""
        address = self.address
        # A registered miner needs a top-up only once its gas reserve is nearly spent.
        needed = bond + (GAS_RESERVE if bond else GAS_RESERVE // 20)
        balance = await balance_for(self._access, self._account, needed)
        if balance >= needed:
            return
        missing = Wei(bond + GAS_RESERVE - balance)
        if await self._request_missing(missing):
            return
        # A part of the amount may have come.
        if (balance := await self._access.balance(address)) >= needed:
            return
        missing = Wei(bond + GAS_RESERVE - balance)
        shown = checksum_address(address)
        contact = "" if self._target.public is None else self._target.public.contact
        ask = f"; ask the founders at {contact}" if contact else ""
        and_bond = f" and a bond of {exact_amount(bond)}" if bond else ""
        self._reporter.report(
            "unfunded",
            f"waiting for funds: send {exact_amount(missing)} to {shown} on chain {self._access.chain_id} "
            f"({self._target.chain.name}) to cover gas{and_bond}{ask}",
            address=shown,
            missing_wei=str(missing),
            **({"contact": contact} if contact else {}),
        )
        while (balance := await self._access.balance(address)) < needed:
            # After a partial or unknown payment, another request could take a second one of the few bonds.
            if self._declined_at is not None and time.monotonic() >= self._declined_at + ASK_AGAIN_SECONDS:
                await self._request_missing(Wei(bond + GAS_RESERVE - balance))
            await asyncio.sleep(POLL_SECONDS)
        self._reporter.report("funded", "funds received")

    async def _request_missing(self, wei: Wei) -> bool:
        # Bonds are scarce, so a miner that lacks little asks like a wallet.
        return await self.use_faucet(wei, is_bond=wei > WALLET_WEI_MAX)

    async def use_faucet(self, wei: Wei, *, is_bond: bool = False) -> bool:
        """Get money from the faucet. Return whether it is known to have paid the whole amount."""
        address = self.address
        fund = self._target.fund
        sponsors = self._target.sponsors
        self._declined_at = None
        try:
            payout = await request_funds(
                self._access,
                address,
                wei,
                fund_key=fund.secret if fund else None,
                sponsors=sponsors,
                public=self._target.public,
                is_bond=is_bond,
            )
        except FaucetsDecline as error:
            self._declined_at = time.monotonic()
            self._reporter.wait(WARNING_EVENT, str(error))
            return False
        except PaymentUnconfirmed as error:
            # A group's machine must fail, for the reason below. A miner on a public network can wait for this
            # payment, or for any other.
            if not self._target.chain.is_public:
                raise
            self._reporter.warn(str(error))
            return False
        except GroupDeclines as error:
            # A machine that joins a group runs in the background, where nobody would see it wait.
            if (fund or sponsors) and await self._access.contact(address) is None:
                raise OperationError(str(error)) from error
            self._reporter.warn(str(error))
            return False
        except NoFaucet:
            return False
        paid = payout.wei
        self._reporter.report("faucet", f"received {exact_amount(paid)} from the faucet", wei=str(paid))
        return paid == wei

    def _announce(self, what: str) -> None:
        self._reporter.report("sending", f"the miner is sending a transaction to {what}", what=what)


async def read_terms(access: ChainAccess, address: Address) -> MinerTerms:
    """Read the terms of a miner that must be registered."""
    terms = await read_miner_terms(access, address)
    if terms is None:
        raise OperationError(f"{checksum_address(address)} is no longer registered: run `noria miner bond`")
    return terms


async def report_shares(events: EventReporter, access: ChainAccess, terms: MinerTerms) -> None:
    """Report the miner's share of the seats beside its share of the bonds, which could cover more."""
    capacity = int.from_bytes(await access.call(MINER_REGISTRY, MinerRegistry.encode("total_capacity")))
    seats = 100 * terms.capacity / max(1, capacity)
    bonds = 100 * terms.bond / max(1, await access.balance(MINER_REGISTRY))
    text = f"jury: this miner's capacity draws {seats:.3g} % of the seats; it has {bonds:.3g} % of all bonds"
    events.report("seats", text, seats_percent=seats, bond_percent=bonds)
