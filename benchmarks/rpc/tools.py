"""A small project for Hardhat, viem and Foundry, with the tools that ``make contract-tools`` installs."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import ROOT, PeerMissing

TOOLS: Final = ROOT / "build" / "tools"
CHAIN_OPTIONS: Final = ("--chain-id", "31337")
"""viem's chain ``foundry`` has this id."""
LIMIT_SECONDS: Final = 240.0
_NODE_MIN: Final = 22


@dataclass(frozen=True, slots=True)
class Project:
    """A compiled copy of the project."""

    folder: Path
    path: str
    """The search path for programs."""
    limit_seconds: float = LIMIT_SECONDS

    @classmethod
    def create(cls, folder: Path) -> Project:
        modules = TOOLS / "node_modules"
        if not modules.exists():
            raise PeerMissing("Hardhat, viem and Foundry are not installed: make contract-tools")
        programs = [modules / "@foundry-rs" / f"{name}-linux-amd64" / "bin" for name in ("forge", "cast")]
        project = cls(
            folder,
            os.pathsep.join(
                map(str, [*programs, modules / ".bin", TOOLS / "node" / "bin", os.environ["PATH"]])
            ),
        )
        shutil.copytree(ROOT / "tests" / "peers" / "tools" / "project", folder, dirs_exist_ok=True)
        (folder / "node_modules").symlink_to(modules)
        version = project.run("node", "--version").strip()
        if int(version[1:].partition(".")[0]) < _NODE_MIN:
            raise PeerMissing(f"Hardhat needs Node.js {_NODE_MIN} or later, not {version}")
        project.run("hardhat", "compile")
        return project

    def run(self, *command: str, check: bool = True, **variables: str) -> str:
        """Run a tool in the project, with a home folder of its own, and return its output."""
        environment = {"PATH": self.path, "HOME": str(self.folder), "CI": "1", "NO_COLOR": "1", **variables}
        done = subprocess.run(
            command,
            cwd=self.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=self.limit_seconds,
            check=False,
        )
        if check and done.returncode != 0:
            raise RuntimeError(f"{' '.join(command)} failed:\n{done.stdout[-6_000:]}{done.stderr[-3_000:]}")
        return done.stdout

    def test(self, file: str, url: str, **variables: str) -> Report:
        """Run a file with Node's test runner."""
        return Report(self.run("node", "--test-reporter=tap", file, check=False, RPC_URL=url, **variables))


@dataclass(frozen=True, slots=True)
class Report:
    """The output of Node's test runner in the Test Anything Protocol."""

    text: str

    @property
    def passed(self) -> list[str]:
        return re.findall(r"^ok \d+ - (.*)", self.text, re.MULTILINE)

    @property
    def failed(self) -> list[str]:
        return re.findall(r"^not ok \d+ - (.*)", self.text, re.MULTILINE)

    @property
    def seconds(self) -> float:
        """The time of all tests and their hooks, without the start of the process."""
        return sum(map(float, re.findall(r"^  duration_ms: (\S+)", self.text, re.MULTILINE))) / 1_000
