"""Checks for ``noria doctor`` whether a shared desktop would sleep instead of working."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from noria.operate.miner.config import saved_options
from noria.operate.miner.folder import known_folders
from noria.primitives.diagnostics.checks import CheckResult
from noria.primitives.errors import BadArgument
from noria.primitives.machine.availability import ANSWER_SECONDS, LOGIND_QUERY
from noria.primitives.machine.hours import ALWAYS
from noria.primitives.machine.keep_awake import inhibitor_problem
from noria.primitives.times import format_duration

POWER: Final = "org.gnome.settings-daemon.plugins.power"
SLEEPS: Final = ("suspend", "hibernate", "hybrid-sleep", "suspend-then-hibernate", "sleep")
REMEDY: Final = (
    "a sleeping machine takes no work, also with --when-idle or --hours, and --keep-awake protects only "
    "running calls. `sudo systemctl mask sleep.target suspend.target` forbids all suspension"
)


def desktop_checks(folder: Path | None, *, is_requested: bool) -> Iterator[CheckResult]:
    """Yield the checks that the settings of this user's miners call for, or all if they are requested."""
    miners: list[dict[str, Any]] = []
    for each in filter(None, (folder, *known_folders())):
        # The miner itself reports a damaged file.
        with suppress(BadArgument, OSError):
            miners.append(saved_options(each))
    if is_requested or any(each.get("when_idle") or each.get("hours", ALWAYS) != ALWAYS for each in miners):
        yield check_suspension()
    if is_requested or any(each.get("keep_awake") for each in miners):
        yield check_inhibitor()


def check_suspension() -> CheckResult:
    """Warn if logind or GNOME suspends the idle machine on mains power, or if that is unknown."""
    name = "suspension"
    if _answer("systemctl", "is-enabled", "sleep.target") == "masked":
        return CheckResult(name, "ok", "systemd forbids it")
    if _answer(*LOGIND_QUERY, "IdleAction").removeprefix("s ").strip('"') in SLEEPS:
        return CheckResult(name, "warn", "logind's IdleAction suspends this machine when it is idle", REMEDY)
    action = _answer("gsettings", "get", POWER, "sleep-inactive-ac-type").strip("'")
    seconds = _answer("gsettings", "get", POWER, "sleep-inactive-ac-timeout")
    if not action or not seconds.isdecimal():
        return CheckResult(name, "warn", "unknown without GNOME: see your desktop's power settings", REMEDY)
    if action in SLEEPS and int(seconds):
        detail = f"GNOME suspends this machine after {format_duration(int(seconds))} without input"
        own_remedy = f"`gsettings set {POWER} sleep-inactive-ac-type nothing` changes only your session"
        return CheckResult(name, "warn", detail, f"{REMEDY}, and {own_remedy}")
    return CheckResult(
        name, "ok", "off in your GNOME; the login screen and other users have their own setting"
    )


def check_inhibitor() -> CheckResult:
    """Warn if ``--keep-awake`` would be refused now."""
    if problem := inhibitor_problem():
        return CheckResult("keep awake", "warn", "logind gives no lock", problem)
    return CheckResult(
        "keep awake", "ok", "allowed now; after your logout or in a --system unit, it needs a polkit rule"
    )


def _answer(*command: str) -> str:
    """Return what a program prints with the user's own variables, whatever its exit code."""
    try:
        done = subprocess.run(command, capture_output=True, timeout=ANSWER_SECONDS, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.decode(errors="replace").strip()
