"""Reading secrets from a prompt or a file, never from the command line, which other users can see."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated, Final

import typer
from platformdirs import user_data_path

from noria.cli.shared.output import interruptible, note
from noria.primitives.decoding import decode_text
from noria.primitives.errors import OperationError
from noria.primitives.system.keyboard import ask_secret

MAX_SECRET_FILE_BYTES: Final = 64 * 1024

KeystoreOption = Annotated[
    Path | None,
    typer.Option(
        "--keystore",
        envvar="NORIA_KEYSTORE",
        help="Folder of encrypted key files. Defaults to the keystore in your data folder.",
    ),
]
PasswordFileOption = Annotated[
    Path | None,
    typer.Option("--password-file", help="File whose first line is the password. Prompts if omitted."),
]


def keystore_folder(chosen: Path | None) -> Path:
    """Return the chosen keystore folder, or the default in the user's data folder."""
    return chosen or user_data_path("noria", appauthor=False) / "keystore"


async def read_password(file: Path | None, prompt: str, *, confirm: bool = False) -> str:
    """Read a password from a file, or prompt for it without echo."""
    if file is not None:
        lines = read_secret_file(file, "--password-file", is_password=True).splitlines()
        return lines[0] if lines else ""
    if not sys.stdin.isatty():
        raise OperationError("cannot prompt for a password without a terminal: use --password-file")
    while True:
        password = await ask_secret(prompt)
        if not confirm or password == await ask_secret("Repeat for confirmation"):
            return password
        note("the two passwords differ")


def read_secret_file(path: Path, option: str, *, is_password: bool = False) -> str:
    """Read a small text file that holds a secret; messages name the file, never its content.

    A password keeps its byte-order mark, because existing keys may be encrypted with it.
    """
    try:
        with interruptible(), path.open("rb") as file:
            data = file.read(MAX_SECRET_FILE_BYTES + 1)
    except OSError as error:
        raise OperationError(f"{option} {path}: {error.strerror}") from None
    if len(data) > MAX_SECRET_FILE_BYTES:
        raise OperationError(
            f"{option} {path}: too large for a key or password (over {MAX_SECRET_FILE_BYTES} bytes)"
        )
    try:
        return data.decode() if is_password else decode_text(data)
    except ValueError:
        raise OperationError(f"{option} {path}: not UTF-8 text; save it as UTF-8") from None
