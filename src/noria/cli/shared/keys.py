"""The options that select the account which signs a command's transactions."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from noria.account.wallet import open_wallet, wallet_folder
from noria.cli.shared.node_access import address_option
from noria.cli.shared.output import note
from noria.cli.shared.secrets import (
    KeystoreOption,
    PasswordFileOption,
    keystore_folder,
    read_password,
    read_secret_file,
)
from noria.execution.accounts import Keystore, key_address, parse_private_key
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import PrivateKey


@dataclass(frozen=True, slots=True)
class KeyOptions:
    """Where to find an account's key."""

    sender: Annotated[
        str | None,
        typer.Option(
            "--from", help="An account in the keystore.", metavar="ADDRESS", show_default="the wallet"
        ),
    ] = None
    private_key_file: Annotated[
        Path | None, typer.Option(help="Text file with the account's private key.")
    ] = None
    keystore: KeystoreOption = None
    password_file: PasswordFileOption = None

    async def key(self, *, create: bool = False) -> PrivateKey:
        """Return the key that the options select, by default the wallet's.

        Only a command that can succeed with a new account, for example through a faucet, may `create` one.
        """
        if self.sender is None and self.private_key_file is None:
            return open_wallet(create=create, report=note).key
        address = None if self.sender is None else address_option(self.sender, "--from")
        if (
            key := await private_key_of(address, self.private_key_file, self.keystore, self.password_file)
        ) is None:
            raise OperationError(
                f"{self.sender} is not in the keystore: run `noria account import`, or pass "
                "--private-key-file"
            )
        return PrivateKey(key)


async def private_key_of(
    sender: bytes | None, private_key_file: Path | None, keystore: Path | None, password_file: Path | None
) -> bytes | None:
    """Return the sender's private key, or None if it is not on this machine."""
    if private_key_file is not None:
        key = parse_private_key(read_secret_file(private_key_file, "--private-key-file"))
        if sender is not None and key_address(key) != sender:
            raise BadArgument(
                f"the key in {private_key_file} belongs to {checksum_address(key_address(key))}, not to the "
                "--from account"
            )
        return key
    assert sender is not None
    store = Keystore(keystore_folder(keystore))
    for account in store.list():
        if account.address == sender:
            password = await read_password(password_file, f"Password for {checksum_address(account.address)}")
            return store.unlock(account.address, password)
    if any(account.address == sender for account in Keystore(wallet_folder()).list()):
        wallet = open_wallet()
        return wallet.key.secret if wallet.address == sender else None
    return None
