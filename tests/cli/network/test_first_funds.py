"""A new local network funds the user's wallet at genesis, but neither creates nor needs one."""

import errno
import stat
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import MagicMock

import pytest

from noria.account import wallet
from noria.account.wallet import (
    FAUCET_WEI,
    RESERVED_NAME,
    expected_address,
    new_wallet,
    open_wallet,
    wallet_address,
)
from noria.execution.accounts import Keystore, dev_accounts
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.devnet.creation import DEV_FUNDS
from tests.cli.command import noria_here

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    for name in ("XDG_DATA_HOME", "XDG_STATE_HOME", "NORIA_WALLET"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.delenv("NORIA_PASSWORD_FILE", raising=False)
    return tmp_path / "NORIA_WALLET"


@pytest.fixture
def choose_password(tmp_path, monkeypatch):
    monkeypatch.setattr(wallet, "OWN_SCRYPT_N", 16)
    (tmp_path / "own").write_text("own password\n")
    return lambda: monkeypatch.setenv("NORIA_PASSWORD_FILE", str(tmp_path / "own"))


@pytest.fixture
def up(runtime, tmp_path, capsys, monkeypatch):
    """Run the command without starting its node, and return the chain's specification."""
    monkeypatch.setattr("noria.operate.network.local.NodeLauncher", MagicMock())

    def run():
        options = ("--nodes", "1", "--units", "1", "--until", "nothing")
        outcome = noria_here(capsys, "network", "up", *options, "--dir", tmp_path / "net")
        assert outcome.returncode == 0, outcome
        return ChainSpec.load(tmp_path / "net/chain.json")

    return run


@pytest.mark.long
def test_a_wallet_that_is_made_after_the_network_has_money(up, folder, tmp_path, monkeypatch):
    spec = up()
    assert spec.timestamp <= time.time()
    assert wallet_address() is None
    assert spec.alloc[open_wallet().address].balance == FAUCET_WEI

    monkeypatch.setenv("NORIA_WALLET", str(tmp_path / "other"))
    assert up() == spec
    assert not (tmp_path / "other").exists()


@pytest.mark.long
def test_a_wallet_with_a_development_key_keeps_its_larger_balance(up, folder):
    account = dev_accounts()[0]
    Keystore(folder, scrypt_n=16).import_key(account.private_key, "password")
    assert up().alloc[account.address].balance == DEV_FUNDS


@pytest.mark.long
@pytest.mark.parametrize("place", ["file/wallet", "net/wallet"])
def test_the_wallets_place_does_not_stop_the_network(up, place, tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    monkeypatch.setenv("NORIA_WALLET", str(tmp_path / place))
    assert FAUCET_WEI not in [account.balance for account in up().alloc.values()]


def test_all_networks_expect_the_key_that_the_first_use_takes(folder):
    assert expected_address() == expected_address() == open_wallet().address == expected_address()
    assert not (folder / RESERVED_NAME).exists()
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700


@pytest.mark.parametrize("is_reserved", [False, True])
def test_first_uses_at_once_get_one_key(folder, is_reserved):
    expected = {expected_address()} if is_reserved else set()
    start = threading.Barrier(8, timeout=60)
    lines = []

    def use(_):
        start.wait()
        return open_wallet(report=lines.append).address

    with ThreadPoolExecutor(start.parties) as pool:
        addresses = set(pool.map(use, range(start.parties)))
    [stored] = Keystore(folder).list()
    assert addresses | expected == {stored.address}
    assert len(lines) == 1


def test_a_new_wallet_is_refused_if_a_first_use_overtakes_it(monkeypatch):
    reserved = expected_address()

    def overtaken(*arguments, **options):
        patch.undo()
        assert open_wallet().address == reserved
        return wallet.wait_for_lock(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(wallet, "wait_for_lock", overtaken)
        with pytest.raises(wallet.WalletError, match="has a wallet already"):
            new_wallet()


def test_the_next_use_removes_the_reservation_that_a_killed_one_has_left(folder, monkeypatch):
    reserved = expected_address()
    with monkeypatch.context() as patch:
        patch.setattr("shutil.rmtree", MagicMock())
        open_wallet()
    assert (folder / RESERVED_NAME).exists()
    assert open_wallet().address == reserved
    assert not (folder / RESERVED_NAME).exists()


def test_a_full_disk_does_not_stop_the_next_attempt(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(wallet, "write_all", MagicMock(side_effect=OSError(errno.ENOSPC, "No space left")))
        with pytest.raises(wallet.WalletError, match="No space left"):
            open_wallet()
    assert open_wallet().address == wallet_address()


def test_the_empty_password_of_a_killed_attempt_is_named_with_its_remedy(folder):
    folder.mkdir(exist_ok=True)
    (folder / "password").touch()
    with pytest.raises(wallet.WalletError, match="no key needs it: delete it"):
        open_wallet()


def test_a_wallet_needs_no_file_locks(monkeypatch):
    monkeypatch.setattr("fcntl.flock", MagicMock(side_effect=OSError(errno.ENOLCK, "No locks")))
    assert expected_address() == open_wallet().address


def test_a_wallet_with_the_users_password_is_neither_reserved_nor_opened(
    folder, choose_password, monkeypatch
):
    choose_password()
    assert expected_address() is None
    assert not folder.exists()
    made = new_wallet()
    monkeypatch.delenv("NORIA_PASSWORD_FILE")
    assert expected_address() == made.address
    assert set(folder.iterdir()) == {made.path, folder / wallet.LOCK_NAME}


def test_a_later_password_gets_a_key_that_has_never_lain_open(choose_password):
    reserved = expected_address()
    choose_password()
    assert open_wallet().address != reserved


def test_a_damaged_reservation_is_passed_over(folder):
    reserved = expected_address()
    (folder / RESERVED_NAME / "password").unlink()
    assert expected_address() is None
    assert open_wallet().address != reserved


def test_an_explicitly_new_wallet_has_a_fresh_key():
    reserved = expected_address()
    assert new_wallet().address == open_wallet().address != reserved
