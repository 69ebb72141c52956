"""The names, limits and records on which a driver, its host and its owner agree."""

from __future__ import annotations

from typing import Final

import msgspec

from noria.market.messages import Grant, Hash, Miner, ScriptState
from noria.market.requester.inside import GRANT_VARIABLE as GRANT_VARIABLE
from noria.market.requester.inside import decode_grant as decode_grant
from noria.market.requester.inside import encode_grant as encode_grant

MODULE: Final = "noria.native.driver.inside"
COMMAND: Final = ("python3", "-m", MODULE, "run")
"""A driver's order has this before the script's whole command. The host chooses the interpreter."""
KEY_VARIABLE: Final = "NORIA_DRIVER_KEY"
"""Holds the driver's secret key in hex. The wrapper removes it before the script starts."""
KEEP_VARIABLE: Final = "NORIA_DRIVER_KEEPS_FILES"
"""Unless it is empty, a restart leaves the script's files as they are."""
PROJECT_VARIABLE: Final = "NORIA_DRIVER_PROJECT"
"""Holds the project's path in the jail, from the second start on."""

JAIL_FOLDER: Final = "/.driver"
JAIL_KEPT: Final = f"{JAIL_FOLDER}/kept"
"""Holds `HOME` and `LOG`, which outlive a restart. So does the project, which has its owner's path."""
JAIL_SIGNALS: Final = f"{JAIL_FOLDER}/signals"
JAIL_PYTHON: Final = "/packages/0/bin/python3"
"""Has Noria and the script's wheels. A jail's first folder of packages is its virtual environment."""
JAIL_PACKAGES: Final = f"{JAIL_FOLDER}/site-packages"
JAIL_NETWORK: Final = f"{JAIL_FOLDER}/network"
FIXED_VARIABLES: Final = {"NORIA_NODE": JAIL_NETWORK, "NORIA_LINGER": "0"}

HOST_FOLDER: Final = "drivers"
"""Holds ``<owner>/<name>/`` with `STATE_FILE`, `SENT_FILE` and `KEPT`."""
STATE_FILE: Final = "state.json"
SENT_FILE: Final = "sent.json"
KEPT: Final = "kept"
"""Holds `PROJECT`, `HOME` and `LOG`."""
PROJECT: Final = "project"
HOME: Final = "home"
LOG: Final = "log"
INTERRUPTED: Final = "noria-interrupted-"
"""With the number of a start, this names a folder in `HOME`. It has what that start wrote to `PROJECT` and
`HOME`, below these names."""
UNPLACED: Final = "noria-kept"
"""The folder in `HOME` to which the script's executors write the files that have no other place."""
HOME_PREFIX: Final = ".noria-home/"
"""The files in the script's home folder return below this name, except its hidden ones: those are its wallet
and the caches of libraries. The name is hidden itself, so that they stay out of the owner's project."""
SIGNALS: Final = "signals"
"""Lies beside `KEPT`. The node creates the file `INTERRUPT` in it to ask the wrapper for Ctrl-C."""
INTERRUPT: Final = "interrupt"
CANCEL: Final = "cancel"
"""The file in `SIGNALS` with the key of the call that the owner has last asked to cancel."""
CALLS_FILE: Final = ".noria-calls"
"""The script's jobs append each changed row of their tables of calls to this file in `HOME`, as a line of
JSON. An empty line marks a new start. The owner reads it like any file, so the host parses nothing."""
JAIL_CALLS: Final = f"{JAIL_KEPT}/{HOME}/{CALLS_FILE}"

OWNER_FOLDER: Final = "submitted"
"""Lies beside the network's file, and holds ``<name>/`` with `RECORD_FILE`, `SENT_FILE` and `OUTER`."""
RECORD_FILE: Final = "record.json"
OUTER: Final = "outer"

LIMIT_SECONDS_MAX: Final = 14 * 86_400
"""The longest time limit."""
KEPT_SECONDS: Final = 14 * 86_400
"""How long a host keeps the folder of a driver that has ended."""
STOP_SECONDS: Final = 45
"""The time between Ctrl-C and the kill."""
INTERRUPT_SECONDS: Final = STOP_SECONDS + 5
"""Ctrl-C comes this long before `Grant.until`, so that the script can still close its jobs. If it does not,
their deadline ends its calls within a minute of the limit."""
OUTER_GRACE_SECONDS: Final = 20 * 60
"""The outer job's deadline lies this long after `Grant.until`, so that the host can claim its pay."""


class ScriptRecord(msgspec.Struct, kw_only=True):
    """What the owner's machine remembers of a driver. It holds no secret.

    Attributes
    ----------
    genesis, host, session
        The network's genesis root, the host's account, and the address of the outer job's session key.
    job
        The outer job's number; None until it is known.
    project
        The absolute path of the folder that was sent.
    budget
        The purse, in wei.
    purse_nonce, loan_nonce
        The nonces of the wallet's transfers of the purse and of a loan for gas. Each is saved first.
    is_settled
        Whether all that was left has returned, in final blocks.
    sweeps
        The wei of each transfer from the driver's account to the wallet, by its nonce. Each is saved first.
    returned
        The sum of those that were in a block at the last look.
    title, created
        The command, and the Unix time at which it was submitted.
    is_cancelled
        Whether the owner has begun to cancel it.
    ending
        Its last state, once its files and its log are on the owner's disk.
    keeps_host_folder
        Whether the host has something that could not be collected, and so is not asked to delete its folder.
    """

    genesis: Hash
    host: Miner
    session: Miner
    grant: Grant
    job: int | None = None
    project: str
    budget: int
    purse_nonce: int | None = None
    loan_nonce: int | None = None
    is_settled: bool = False
    sweeps: dict[int, int] = {}
    returned: int = 0
    title: str = ""
    created: float = 0
    is_cancelled: bool = False
    ending: ScriptState | None = None
    keeps_host_folder: bool = False

    @property
    def is_collected(self) -> bool:
        """Whether the owner needs nothing more from the host."""
        return self.ending is not None

    @property
    def lacks_purse(self) -> bool:
        """Whether the purse is known never to have been sent. A record from the chain has no budget."""
        return self.purse_nonce is None and self.budget > 0

    @property
    def name(self) -> str:
        """The driver's name."""
        return driver_name(self.session)


def driver_name(session: bytes) -> str:
    """Return the name of the driver whose outer job has a session key with this address."""
    return session[:8].hex()
