"""The systemd user unit that starts a member's node with its machine."""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
import sys
from enum import Enum, auto
from pathlib import Path
from typing import Final

from platformdirs import user_config_path

from noria.operate.miner.folder import MustStayStopped, write_private
from noria.primitives.errors import OperationError

COMMAND_SECONDS: Final = 40.0
NORIA: Final = (sys.executable, "-P", "-m", "noria.cli.main")
_FOLDERS: Final = re.compile(
    r"NORIA_(CACHE|MODELS)|XDG_(CACHE|DATA|STATE)_HOME|(SQLITE_)?TMPDIR|SSL_CERT_FILE"
)
_SETTINGS: Final = re.compile(
    r"NORIA_(DEBUG|ORACLE_\w+)|(PYTHON|LD_LIBRARY_)?PATH|SSL_CERT_DIR|PIP_\w+|(?i:(https?|all|no)_proxy)"
)
"""The variables that a node or its helper programs read. A user unit inherits none from the shell."""


class Autostart(Enum):
    """When systemd starts the node."""

    NEVER = auto()
    AT_LOGIN = auto()
    AT_BOOT = auto()


def node_command(folder: Path) -> list[str]:
    """Return the command that runs a member's node without a terminal."""
    return [*NORIA, "network", "serve", "--dir", str(folder)]


def unit_file(folder: Path) -> Path:
    """Return the unit's path. Each folder has its own unit."""
    suffix = hashlib.sha256(bytes(folder.resolve())).hexdigest()[:8]
    return user_config_path("systemd") / "user" / f"noria-{suffix}.service"


def register(folder: Path, name: str) -> Autostart:
    """Install and enable the unit, if this user has a service manager."""
    path = unit_file(folder)
    if not _systemctl("show-environment"):
        return Autostart.NEVER
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        # A proxy's address can contain a password.
        write_private(path, os.fsencode(_unit(folder, name)))
    except (OSError, OperationError):
        return Autostart.NEVER
    if not _systemctl("enable", path.name):
        path.unlink()
        return Autostart.NEVER
    # Without lingering, a user's units run only while the user is logged in.
    _run("loginctl", "--no-ask-password", "enable-linger")
    lingers = _run("loginctl", "show-user", str(os.getuid()), "--property=Linger") == "Linger=yes"
    return Autostart.AT_BOOT if lingers else Autostart.AT_LOGIN


def other_host(folder: Path) -> str | None:
    """Return the host name that the unit demands, if this machine has another one."""
    try:
        found = re.search(r"^ConditionHost=(.*)$", os.fsdecode(unit_file(folder).read_bytes()), re.MULTILINE)
    except OSError:
        return None
    return found[1] if found and found[1].lower() != os.uname().nodename.lower() else None


def start(folder: Path) -> bool:
    """Have systemd start the node, and return whether it did."""
    return _systemctl("restart", unit_file(folder).name)


def remove(folder: Path) -> None:
    """Stop and delete the unit, if it exists."""
    path = unit_file(folder)
    if path.exists():
        _systemctl("disable", "--now", path.name)
        path.unlink()


def _unit(folder: Path, name: str) -> str:
    lines = [
        "[Unit]",
        f"Description=Noria node of the group {name}",
        # Machines that share a home folder also share its units, but must not share a key.
        f"ConditionHost={os.uname().nodename}",
        "[Service]",
        "Type=exec",
        "ExecStart=" + " ".join(_quoted(word).replace("$", "$$") for word in node_command(folder)),
        *(f"Environment={_quoted(f'{key}={value}')}" for key, value in _environment().items()),
        "Restart=on-failure",
        "RestartSec=15",
        f"RestartPreventExitStatus={MustStayStopped.exit_code}",
        "KillMode=mixed",
        "OOMPolicy=continue",
        "TimeoutStopSec=30",
        "[Install]",
        "WantedBy=default.target",
    ]
    return "\n".join(lines) + "\n"


def _environment() -> dict[str, str]:
    """Return the unit's variables. Its working directory differs, so paths become absolute."""
    found = {key: value for key, value in sorted(os.environ.items()) if _SETTINGS.fullmatch(key)}
    paths = {key: value for key, value in sorted(os.environ.items()) if value and _FOLDERS.fullmatch(key)}
    return found | {key: str(Path(value).expanduser().absolute()) for key, value in paths.items()}


def _quoted(word: str) -> str:
    return json.dumps(word, ensure_ascii=False).replace("%", "%%")


def _systemctl(*arguments: str) -> bool:
    return _run("systemctl", "--user", *arguments) is not None


def _run(*command: str) -> str | None:
    """Return a command's output, or None if it is missing or fails."""
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=COMMAND_SECONDS, check=True
        )
    except (OSError, subprocess.SubprocessError):
        return None
    return done.stdout.decode(errors="replace").strip()
