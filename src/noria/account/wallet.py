"""The account that pays for jobs. It is created on first use, so a local network needs no setup.

The encrypted key is stored in the user's data folder. ``NORIA_PASSWORD_FILE`` names the password file. If it
is unset, a generated password is stored next to the key, readable only by its owner.
"""

from __future__ import annotations

import os
import secrets
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, cast

from noria.account.providers.saved_network import PublicNetwork, load_network
from noria.bindings.access import AccountAccess, ChainAccess, TransactionResult
from noria.execution.accounts import (
    SCRYPT_N,
    AccountError,
    DuplicateAccount,
    Keystore,
    StoredAccount,
    dev_accounts,
)
from noria.market.sponsorship import Declined, Sponsor
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount, short_amount
from noria.primitives.disk.file_lock import LocksUnsupported, release_lock, wait_for_lock
from noria.primitives.disk.files import PRIVATE, write_all
from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from noria.primitives.system.storage import sync_descriptor
from noria.primitives.types import NOR, Address, Wei

PASSWORD_VARIABLE: Final = "NORIA_PASSWORD_FILE"
WALLET_VARIABLE: Final = "NORIA_WALLET"
"""Environment variable that overrides the wallet's folder."""
PASSWORD_NAME: Final = "password"
RESERVED_NAME: Final = ".reserved-key"
"""The subfolder with the key that a missing wallet will get."""
LOCK_NAME: Final = ".lock"
LOCK_SECONDS: Final = 60
"""Longest wait for another creator, whose key derivation takes seconds on a busy machine."""
PASSWORD_BYTES_MAX: Final = 4096
OWN_SCRYPT_N: Final = SCRYPT_N
GENERATED_SCRYPT_N: Final = 4096
"""A password of 256 random bits needs no slow derivation."""
FAUCET_WEI: Final = Wei(100 * NOR)
"""Default amount that the faucet sends."""
TRANSFER_GAS: Final = 21_000
PAYMENT_ATTEMPTS: Final = 16
DISPLACED_SECONDS: Final = 30.0
"""Longest wait for the two blocks that decide between payments with the same nonce."""
JITTER_SECONDS: Final = 1.0


class WalletError(Error):
    """The wallet is unusable or underfunded; the message gives the remedy."""


class NoFaucet(WalletError):
    """Neither a faucet, a group nor a development account can pay."""


class GroupDeclines(NoFaucet):
    """A group pays nothing for this machine's invitation. The message gives the reasons."""


class SponsorUnreached(GroupDeclines):
    """A group has paid nothing, but a member that might pay does not answer."""


class FaucetsDecline(NoFaucet):
    """No faucet of a public network has paid. The message gives the reasons and the contact."""


@dataclass(frozen=True, slots=True)
class Payout:
    """A payment that has arrived: the amount really paid, and its transaction."""

    wei: Wei
    result: TransactionResult


@dataclass(frozen=True, slots=True)
class Wallet:
    """An account and its key.

    Attributes
    ----------
    key
        The private key; its representation does not show it.
    path
        The key file, or None if the key is nowhere on disk.
    """

    key: PrivateKey
    path: Path | None = None

    @property
    def address(self) -> Address:
        """The account's address."""
        return self.key.address

    def __str__(self) -> str:
        return checksum_address(self.address)


def wallet_folder() -> Path:
    """Return the user's wallet folder, which need not exist: ``NORIA_WALLET`` or one in the data folder."""
    named = os.environ.get(WALLET_VARIABLE)
    if named:
        return Path(named).expanduser().absolute()
    from platformdirs import user_data_path

    return user_data_path("noria", appauthor=False) / "wallet"


def wallet_address() -> Address | None:
    """Return the address of the user's wallet without its password, or None if there is no wallet."""
    account = _oldest_account(wallet_folder())
    return Address(account.address) if account else None


def expected_address() -> Address | None:
    """Return the address that the user's wallet has or will probably get, or None if that is unknown.

    For a missing wallet, this only reserves a key, so the user can still run `noria wallet new` or choose a
    password. An unusable folder is left to the command that needs the wallet.
    """
    folder = wallet_folder()
    try:
        address = wallet_address()
        if address is not None or os.environ.get(PASSWORD_VARIABLE):
            return address
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        return open_wallet(folder / RESERVED_NAME).address
    except (AccountError, WalletError, OSError):
        return None


def open_wallet(
    folder: Path | None = None, *, create: bool = True, report: Callable[[str], None] = lambda _: None
) -> Wallet:
    """Open the user's wallet.

    Parameters
    ----------
    folder
        Defaults to `wallet_folder`. If it holds several accounts, the oldest is used.
    create
        Whether to create a missing wallet.
    report
        Gets a line if the wallet is new. A mistyped folder would otherwise pass for an empty account.

    Raises
    ------
    WalletError
        If the wallet cannot be opened or created, or is missing and `create` is false.
    """
    folder = folder or wallet_folder()
    try:
        if create and _oldest_account(folder) is None and _create(folder, takes_reserved=True):
            report(f"created a new wallet in {folder}")
        account = _oldest_account(folder)
        if account is None:
            raise WalletError(
                f"there is no wallet in {folder}: set {WALLET_VARIABLE} to the folder of yours, or make one "
                "with `noria wallet new`"
            )
        private_key = Keystore(folder).unlock(account.address, _password(folder))
    except AccountError as error:
        raise WalletError(f"the wallet in {folder} cannot be opened: {error}") from None
    # A reservation has its password beside it. Each use removes it, because the first may have been killed.
    shutil.rmtree(folder / RESERVED_NAME, ignore_errors=True)
    return Wallet(PrivateKey(private_key), account.path)


def new_wallet(folder: Path | None = None) -> Wallet:
    """Create a wallet with a fresh key. A reserved one may have been copied with a disk image.

    Raises
    ------
    WalletError
        If the folder already has one or is not writable.
    """
    folder = folder or wallet_folder()
    if not _create(folder, takes_reserved=False) and (there := _oldest_account(folder)):
        raise WalletError(
            f"{folder} has a wallet already, {checksum_address(there.address)}: name another folder "
            f"with {WALLET_VARIABLE}"
        )
    return open_wallet(folder, create=False)


def import_wallet(key: PrivateKey) -> None:
    """Create the user's wallet with this key, or raise `WalletError`."""
    folder = wallet_folder()
    if not _create(folder, takes_reserved=False, key=key):
        raise WalletError(f"{folder} has a wallet already: name another folder with {WALLET_VARIABLE}")


def _oldest_account(folder: Path) -> StoredAccount | None:
    return min(Keystore(folder).list(), key=lambda account: account.path.name, default=None)


def _create(folder: Path, *, takes_reserved: bool, key: PrivateKey | None = None) -> bool:
    """Write a wallet's key, or return False if the folder has one."""
    is_user_password = bool(os.environ.get(PASSWORD_VARIABLE))
    keystore = Keystore(folder, scrypt_n=OWN_SCRYPT_N if is_user_password else GENERATED_SCRYPT_N)
    try:
        # An existing wallet's folder may be read-only, so the first look takes no lock.
        if keystore.list():
            return False
        with _creation_lock(folder):
            if keystore.list():
                return False
            if not is_user_password:
                _generate_password(folder / PASSWORD_NAME)
            # The reserved key has lain beside its password, so the user's own password could not protect it.
            if takes_reserved and not is_user_password:
                key = _reserved_key(folder)
            with suppress(DuplicateAccount):
                keystore.import_key((key or PrivateKey.generate()).secret, _password(folder))
    except (AccountError, OSError) as error:
        reason = getattr(error, "strerror", None) or error
        raise WalletError(f"cannot create a wallet in {folder}: {reason}") from error
    return True


@contextmanager
def _creation_lock(folder: Path) -> Iterator[None]:
    """Exclude other creators, which could show an address that the wallet never opens again."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (folder / LOCK_NAME).open("a") as lock, ExitStack() as held:
        # A wallet must also work on a file system without locks. The oldest key then counts.
        with suppress(LocksUnsupported):
            if not wait_for_lock(lock, LOCK_SECONDS, pause_seconds=0.02):
                raise WalletError(f"another process is creating a wallet in {folder}: try again")
            held.callback(release_lock, lock)
        yield


async def faucet(
    access: ChainAccess,
    receiver: Address,
    amount: Wei = FAUCET_WEI,
    *,
    fund_key: bytes | None = None,
    sponsors: Sequence[Sponsor] = (),
) -> TransactionResult:
    """Do as `request_funds`, and return only the transaction. A public network may pay less than `amount`."""
    return (await request_funds(access, receiver, amount, fund_key=fund_key, sponsors=sponsors)).result


async def request_funds(
    access: ChainAccess,
    receiver: Address,
    amount: Wei = FAUCET_WEI,
    *,
    fund_key: bytes | None = None,
    sponsors: Sequence[Sponsor] = (),
    public: PublicNetwork | None = None,
    is_bond: bool = False,
) -> Payout:
    """Have `amount` wei sent to `receiver`, or as much of it as a public network's faucet gives.

    The payer is a faucet of `public`, or the first that can pay of `fund_key`, which several machines may use
    at once, and `sponsors`. Without any, it is one of the saved network's if this is its chain, or else a
    development account, or the faucet of the node in use. `is_bond` asks a faucet for one of its few bonds.

    Raises
    ------
    NoFaucet
        If nobody pays.
    ChainAccessError, SavedNetworkError
        If the transaction fails or is unconfirmed, or the saved network is unreadable.
    """
    from noria.market.requester.inside import current_grant

    if current_grant() is not None:
        from noria.account.funding.purse import purse_refusal

        raise await purse_refusal(access, receiver)
    saved = None if fund_key or sponsors or public else load_network()
    if saved is not None and saved.genesis_root == access.genesis_root:
        fund_key = saved.fund_key
        sponsors = saved.sponsors
        public = saved.public
    if public is not None:
        return await _draw_public(access, public, receiver, amount, is_bond=is_bond)
    # One NOR is ample for the transfer's fee.
    needed = Wei(amount + NOR)
    reasons = []
    if fund_key:
        fund = PrivateKey(fund_key)
        if (balance := await access.balance(fund.address)) >= needed:
            return Payout(amount, await _pay_from_shared(access, fund, receiver, amount))
        if balance > NOR:
            reasons.append(f"the group's fund has {format_amount(balance)}, too little")
        elif not sponsors:
            reasons.append("the group's fund has moved to its members, so its old invitation pays no more")
    failure = GroupDeclines
    for sponsor in sponsors:
        from noria.account.funding.sponsors import Unreached, ask_sponsor

        if not isinstance(outcome := await ask_sponsor(access, sponsor, receiver, amount), Declined):
            return Payout(amount, outcome)
        reasons.append(outcome.reason)
        if isinstance(outcome, Unreached):
            failure = SponsorUnreached
    if reasons:
        raise failure(
            f"the group does not pay {short_amount(amount)}: {'; '.join(reasons)}. Get a new line from "
            "`noria network invite` on a member and pass it to `noria network use` or `join`, or have money "
            f"sent to {checksum_address(receiver)}"
        )
    for account in dev_accounts():
        if await access.balance(account.address) >= needed:
            key = PrivateKey(account.private_key)
            return Payout(amount, await _pay_from_shared(access, key, receiver, amount))
    if (payout := await _draw_from_node(access, receiver, amount)) is not None:
        return payout
    raise NoFaucet(
        f"no development account has {format_amount(amount)} on chain {access.chain_id}: only local "
        "networks have those; run `noria network use` with an invitation or a public network's file, or send "
        f"money to {checksum_address(receiver)} from another account"
    )


async def _draw_public(
    access: ChainAccess, network: PublicNetwork, receiver: Address, amount: Wei, *, is_bond: bool
) -> Payout:
    """Ask the faucets in random order, which spreads the newcomers over them, until one pays."""
    from noria.account.funding.public_faucets import ask_faucet

    reasons = []
    for url in secrets.SystemRandom().sample(network.rpc_urls, len(network.rpc_urls)):
        outcome = await ask_faucet(cast(AccountAccess, access), url, receiver, amount, is_bond=is_bond)
        if isinstance(outcome, Payout):
            return outcome
        reasons.append(f"{url}: {outcome.reason}")
    # In a fixed order, a waiting miner can tell that the reasons have not changed.
    why = "; ".join(sorted(reasons)) or "the network's file names none"
    contact = f" at {network.contact}" if network.contact else ""
    raise FaucetsDecline(
        f"no faucet has paid ({why}). Ask the founders{contact} to send money to {checksum_address(receiver)}"
    )


async def _draw_from_node(access: ChainAccess, receiver: Address, amount: Wei) -> Payout | None:
    """Ask the faucet of the node that the user has named. Return None if there is none."""
    from noria.account.funding.public_faucets import NO_FAUCET, ask_faucet
    from noria.account.providers.rpc_access import RpcAccess

    if not isinstance(access, RpcAccess):
        return None
    outcome = await ask_faucet(access, access.url, receiver, amount, is_bond=False)
    if isinstance(outcome, Payout):
        return outcome
    if outcome.reason == NO_FAUCET:
        return None
    raise FaucetsDecline(
        f"no faucet has paid ({access.url}: {outcome.reason}). "
        f"Have money sent to {checksum_address(receiver)}"
    )


async def _pay_from_shared(
    access: ChainAccess, key: PrivateKey, receiver: Address, amount: Wei
) -> TransactionResult:
    """Pay from a shared account, and try again if another machine's payment takes the nonce."""
    import asyncio

    from noria.bindings.sending import TransactionDisplaced, send_transaction

    for _ in range(PAYMENT_ATTEMPTS):
        try:
            return await send_transaction(access, key, receiver, b"", value=amount, gas=TRANSFER_GAS)
        except TransactionDisplaced as displaced:
            # Both payments may still be pending on different nodes. Let blocks decide before paying again.
            await access.wait_head((await access.head()).number + 1, DISPLACED_SECONDS)
            for transaction in displaced.hashes:
                if (result := await access.result(transaction)) is not None and result.ok:
                    return result
            # Machines that retry at the same moment would collide again.
            await asyncio.sleep(secrets.SystemRandom().uniform(0, JITTER_SECONDS))
    raise WalletError(
        f"other machines' payments from {checksum_address(key.address)} displaced this one "
        f"{PAYMENT_ATTEMPTS} times: try again"
    )


def _reserved_key(folder: Path) -> PrivateKey | None:
    try:
        return open_wallet(folder / RESERVED_NAME, create=False).key
    except WalletError:
        return None


def _generate_password(path: Path) -> None:
    """Write a missing password. It must reach the disk before the key, which is lost without it."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, PRIVATE)
    except FileExistsError as error:
        # Where locks do not work, another process may be about to fill it, so it is not replaced.
        if path.stat().st_size == 0:
            raise WalletError(f"{path} is empty, and no key needs it: delete it, and try again") from error
        return
    try:
        write_all(descriptor, f"{secrets.token_hex(32)}\n".encode())
        sync_descriptor(descriptor)
    except OSError:
        # An empty file would stop every later attempt.
        path.unlink()
        raise
    finally:
        os.close(descriptor)


def _password(folder: Path) -> str:
    named = os.environ.get(PASSWORD_VARIABLE)
    path = Path(named).expanduser() if named else folder / PASSWORD_NAME
    try:
        with path.open("rb") as file:
            lines = file.read(PASSWORD_BYTES_MAX).decode().splitlines()
    except (OSError, UnicodeDecodeError) as error:
        reason = getattr(error, "strerror", None) or "it is not text"
        raise WalletError(f"the wallet's password file {path} cannot be read: {reason}") from None
    if not lines or not lines[0]:
        raise WalletError(f"the wallet's password file {path} is empty: its first line is the password")
    return lines[0]
