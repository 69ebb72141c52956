"""The folder of `noria mine`, created on the first run and reused afterwards.

``password`` decrypts ``account/`` and ``miner.key.json``. ``node/`` is the node's data folder and
``node.log`` its log. ``mine.json`` records the last network joined, and ``node.toml`` the owner's settings.
"""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self, TextIO

import msgspec
from platformdirs import user_data_path

from noria.account.providers.local_network import miner_folder
from noria.execution.accounts import Keystore
from noria.node.storage.bls_keystore import read_keystore, read_password_file, write_keystore
from noria.operate.miner.log import RotatingLog
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.disk.file_lock import lock_as_owner
from noria.primitives.disk.files import PRIVATE, hide_from_git, write_atomically
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import BlsSecretKey, PrivateKey
from noria.primitives.system.storage import file_system_of

DEFAULT_FOLDER: Final = Path("noria-miner")
PASSWORD: Final = "password"
ACCOUNT: Final = "account"
KEY: Final = "miner.key.json"
NODE: Final = "node"
LOG: Final = "node.log"
SETTINGS: Final = "mine.json"
CONFIG: Final = "node.toml"
GROUP_SETTINGS: Final = "group.json"
NO_BOND: Final = "no-bond"
LOCK: Final = "lock"
PID: Final = "node.pid"
SETTINGS_BYTES_MAX: Final = 1 << 16
CONTAINER_LAYERS: Final = ("overlay", "fuse.fuse-overlayfs")
SCRYPT_N, ROUNDS = 4096, 16_384
"""Low key derivation costs, which are safe because the password has 256 random bits."""


class MustStayStopped(OperationError):
    """A miner has stopped, and a service manager must not restart it."""

    exit_code = 3


class SavedNetwork(msgspec.Struct, frozen=True):
    """The last network that the miner joined.

    Attributes
    ----------
    chain
        Name of the chain.
    bootstrap
        Multiaddresses of the bootstrap peers.
    source
        The URL or absolute path of a public network's file; otherwise empty.
    """

    chain: str = ""
    bootstrap: list[str] = []
    source: str = ""


@dataclass(frozen=True, slots=True)
class MinerIdentity:
    """A miner's keys: the account that receives payments, and the BLS key that signs blocks and votes."""

    account: PrivateKey
    key: BlsSecretKey
    is_new: bool


class MineFolder:
    """A miner's folder, locked for one process.

    Parameters
    ----------
    path
        The folder, created if missing.

    Raises
    ------
    BadArgument
        If the folder is not empty and contains no miner.
    OperationError
        If the folder is not writable, or another process is using it.
    """

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()
        try:
            if self.path.is_dir():
                # A new volume has ``lost+found``, and an owner may write the settings before the first start.
                entries = sorted({entry.name for entry in self.path.iterdir()} - {"lost+found", CONFIG})
                # A restored backup may lack the lock file.
                if entries and not {LOCK, KEY, SETTINGS}.intersection(entries):
                    raise BadArgument(
                        f"--dir {path} contains {entries[0]} but no miner: choose another folder"
                    )
            else:
                self.path.mkdir(mode=0o700, parents=True)
            self._lock = (self.path / LOCK).open("a+")
            holder = lock_as_owner(self._lock)
        except OSError as error:
            raise OperationError(f"--dir {path} cannot be used: {error.strerror}") from error
        if holder:
            raise OperationError(
                f"{path} is in use by process {holder}: stop it, or choose another folder with --dir"
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self._lock.close()

    @property
    def node(self) -> Path:
        """The node's folder."""
        return self.path / NODE

    def identity(self) -> MinerIdentity:
        """Decrypt the keys, and create them if the miner is new.

        Raises
        ------
        AccountError, KeystoreError
            If a key cannot be decrypted.
        OperationError
            If a miner that has run lacks a key.
        """
        # The default folder lies in the current one, and holds the keys together with their password.
        hide_from_git(self.path)
        return _identity(self.path)

    def loss_warning(self) -> str | None:
        """Return a warning if the keys seem to lie in a container's own layer, which is deleted with it."""
        if file_system_of(self.path) not in CONTAINER_LAYERS:
            return None
        return (
            f"{self.path} seems to be inside a container, whose removal would delete the keys to the bond "
            "and the earnings: move the folder to a volume"
        )

    def open_log(self) -> TextIO:
        """Open the node's log for appending."""
        try:
            return RotatingLog(self.path / LOG)
        except OSError as error:
            raise OperationError(f"{self.path / LOG} cannot be written: {error.strerror}") from error

    def settings(self) -> SavedNetwork:
        """Return the saved network settings, or empty settings if there are none."""
        return saved_settings(self.path)

    def keep_no_bond(self, no_bond: bool) -> bool:
        """Save this run's ``--no-bond``, and return whether any run has had it."""
        if no_bond:
            write_private(self.path / NO_BOND, b"")
        return (self.path / NO_BOND).exists()

    def remember(self, settings: SavedNetwork) -> None:
        """Save the network settings for the next run."""
        write_private(self.path / SETTINGS, msgspec.json.format(msgspec.json.encode(settings)))


def saved_settings(folder: Path) -> SavedNetwork:
    """Return `MineFolder.settings` without taking the lock."""
    try:
        with (folder / SETTINGS).open("rb") as file:
            return msgspec.json.decode(decode_text(file.read(SETTINGS_BYTES_MAX)), type=SavedNetwork)
    except FileNotFoundError:
        return SavedNetwork()
    except (OSError, msgspec.MsgspecError, UndecodableText) as error:
        raise OperationError(
            f"{folder / SETTINGS} cannot be read: {error}; delete it and pass --network or --bootstrap"
        ) from error


def group_folder() -> Path:
    """Return the folder of a group's member, unless ``--dir`` has chosen another."""
    return user_data_path("noria", appauthor=False) / "group"


def known_folders() -> list[Path]:
    """Return this user's miners: that of the working directory, the one that started last, the group's."""
    found: dict[Path, Path] = {}
    for folder in (DEFAULT_FOLDER, miner_folder(), group_folder()):
        if folder is not None and folder.exists():
            found.setdefault(folder.resolve(), folder)
    return list(found.values())


def chosen_folder(folder: Path | None) -> Path:
    """Return the given folder, else the first of `known_folders`."""
    return folder or next(iter(known_folders()), DEFAULT_FOLDER)


def sole_folder(folder: Path | None) -> Path:
    """Return `chosen_folder` for a step that is hard to undo. Raise `BadArgument` if it is ambiguous."""
    if folder is None and not DEFAULT_FOLDER.exists() and len(found := known_folders()) > 1:
        raise BadArgument(f"{' and '.join(map(str, found))} each hold a miner: choose one with --dir")
    return chosen_folder(folder)


def read_account(folder: Path) -> PrivateKey:
    """Decrypt the account in a miner's folder without taking the lock.

    Raises
    ------
    BadArgument
        If the folder contains no account.
    AccountError
        If the account cannot be decrypted.
    """
    if not (folder / ACCOUNT).is_dir():
        raise BadArgument(
            f"{folder} contains no miner: pass the miner's folder with --dir. For a node of a local network,"
            " `noria miner` takes --config with its file, such as noria-network/node-1.toml"
        )
    # The BLS key stays unread: a miner that has lost it must still get its bond back.
    password = read_password_file(folder / PASSWORD)
    store = Keystore(folder / ACCOUNT)
    if not (stored := store.list()):
        raise BadArgument(f"{folder} contains no account: pass the miner's folder with --dir")
    return PrivateKey(store.unlock(stored[0].address, password))


def _identity(folder: Path) -> MinerIdentity:
    if not (folder / PASSWORD).exists():
        if (folder / ACCOUNT).exists() or (folder / KEY).exists():
            raise OperationError(
                f"{folder / PASSWORD} is missing, so the keys cannot be decrypted: restore it"
            )
        write_private(folder / PASSWORD, (secrets.token_urlsafe(32) + "\n").encode())
    elif (folder / SETTINGS).exists():
        _require_keys(folder)
    password = read_password_file(folder / PASSWORD)
    store = Keystore(folder / ACCOUNT, scrypt_n=SCRYPT_N)
    stored = store.list()
    is_new = not stored
    if not stored:
        stored = [store.create(password)]
    account = PrivateKey(store.unlock(stored[0].address, password))
    key_file = folder / KEY
    if not key_file.exists():
        partial = folder / f"{KEY}.partial"
        partial.unlink(missing_ok=True)
        write_keystore(partial, BlsSecretKey.generate(), password, rounds=ROUNDS)
        partial.replace(key_file)
    return MinerIdentity(account, read_keystore(key_file, password), is_new)


def _require_keys(folder: Path) -> None:
    """Refuse to replace a key of a miner that has run, because the chain accepts only the registered pair."""
    if not Keystore(folder / ACCOUNT).list():
        raise OperationError(f"{folder / ACCOUNT} lacks the key that controls the bond: restore it")
    if not (folder / KEY).exists():
        raise OperationError(
            f"{folder / KEY} is missing, and an account cannot register another key: restore it, or get the "
            f"bond back with `noria miner exit --dir {folder}` and mine in a new folder"
        )


def write_private(path: Path, data: bytes) -> None:
    """Atomically write a file that only its owner can read."""
    try:
        write_atomically(path, data, sync="file", mode=PRIVATE)
    except OSError as error:
        raise OperationError(f"{path} cannot be written: {error.strerror}") from error
