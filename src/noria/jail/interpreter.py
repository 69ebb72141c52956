"""What the installer must know of an interpreter that a miner offers."""

from __future__ import annotations

import json
import subprocess
from dataclasses import dataclass
from functools import cache
from importlib.metadata import distributions
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement

from noria._core import MachineFailure
from noria.work.distributions import Platform
from noria.work.runtimes.download import pip_command

SECONDS_MAX: Final = 60
_DESCRIBE: Final = """
import glob, importlib.util, json, platform, site, sys, sysconfig
markers = {
    "python_version": "%d.%d" % sys.version_info[:2],
    "python_full_version": platform.python_version(),
    "implementation_version": platform.python_version(),
}
bundled = sysconfig.get_config_var("WHEEL_PKG_DIR") or sysconfig.get_path("stdlib") + "/ensurepip/_bundled"
pips = [["-m", "pip"]] if importlib.util.find_spec("pip") else []
pips += [[wheel + "/pip"] for wheel in glob.glob(glob.escape(bundled) + "/pip-*.whl")]
abi = "cp%d%d" % sys.version_info[:2] + sys.abiflags
print(json.dumps([markers, site.getsitepackages(), pips[0] if pips else [], abi]))
"""


@dataclass(frozen=True, slots=True)
class Interpreter:
    """An interpreter outside any virtual environment, such as that of a conda environment.

    Attributes
    ----------
    sites
        The folders of its own packages.
    own_pip
        The arguments with which it runs a pip of its own; empty if it has none.
    abi
        The tag of its wheels, such as ``cp312``.
    """

    program: Path
    platform: Platform
    sites: tuple[str, ...]
    own_pip: tuple[str, ...]
    abi: str = ""

    def pip(self) -> list[str]:
        """Return the command that installs for this interpreter, or raise `MachineFailure`."""
        pip = pip_command()
        if pip is not None and Path(pip[0]).resolve() == self.program.resolve():
            return pip
        # The miner's pip may be too old to run under this interpreter.
        if self.own_pip:
            return [str(self.program), "-I", *self.own_pip]
        if pip is None:
            raise MachineFailure("this machine has no pip: its owner must install one")
        return [*pip, "--python", str(self.program)]

    def site_with(self, requirement: Requirement) -> str | None:
        """Return the folder in which the owner has installed a fitting version, if any."""
        for site in self.sites:
            for found in distributions(name=requirement.name, path=[site]):
                return site if requirement.specifier.contains(found.version, prereleases=True) else None
        return None


@cache
def describe(program: Path) -> Interpreter:
    """Ask an interpreter about itself. Raises `OSError` or `ValueError` if it does not answer."""
    try:
        answer = subprocess.run([program, "-I", "-c", _DESCRIBE], capture_output=True, timeout=SECONDS_MAX)
    except subprocess.TimeoutExpired as error:
        raise TimeoutError(f"Python has not started in {SECONDS_MAX} s") from error
    platform, sites, own_pip, abi = json.loads(answer.stdout.rstrip().rpartition(b"\n")[2])
    return Interpreter(program, platform, tuple(sites), tuple(own_pip), abi)
