"""The script that makes an environment from its archives. It runs only in the set-up jail.

It needs the standard library and py-rattler. Each line of its log names its present step. Its output is
JSON: the activation's `variables`, the `programs` in the prefix and its `needs`, or a `problem`. With
`GIVEN`, it only activates an existing environment.
"""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

PREFIX = Path("/packages/conda")
ARCHIVES = Path("/packages/archives")
TOOLS = Path("/packages/tools")
"""Has this script and the package ``rattler``."""
GIVEN = "NORIA_GIVEN_VARIABLES"
"""Holds the ``variables:`` of an environment file, in JSON."""
STEP = "step: "
LAST_WORDS_BYTES = 300
SHELLS_OWN = ("_", "SHLVL", "PWD", "OLDPWD")
ACTIVATE = """
for noria_script in "$CONDA_PREFIX"/etc/conda/activate.d/*.sh; do
    if [ -f "$noria_script" ]; then . "$noria_script"; fi
done
"""
"""As in conda, a script's status does not count: many end with a test that may be false."""
FORGET_WHEELS = (
    "import sys; sys.path[:] = [p for p in sys.path if not p.startswith('/noria/') "
    "and not (p.startswith('/packages/') and p[10:11].isdigit())]\n"
)
"""A function's subprocesses inherit its ``PYTHONPATH``, whose wheels would hide the environment's own."""
ADD_SENT = """
import json, os, site, sys
sent = json.loads(os.environ.get("NORIA_CONDA_SENT", "{}"))
work = os.environ.get("NORIA_CONDA_WORK", "")
folders = [os.path.join(work, name) for name in sent.get("folders", ())]
for archive in sent.get("archives", ()):
    folders.append("/tmp/.noria-" + os.path.basename(archive))
    if not os.path.isdir(folders[-1]):
        import contextlib, tempfile, zipfile
        unpacked = tempfile.mkdtemp(prefix=".noria-", dir="/tmp")
        try:
            with zipfile.ZipFile(os.path.join(work, archive)) as source:
                for entry in source.infolist():
                    os.chmod(source.extract(entry, unpacked), entry.external_attr >> 16)
        except (OSError, zipfile.BadZipFile) as error:
            # Python would go on after an exception, perhaps with another version of the package.
            os.write(2, ("cannot unpack " + archive + ": " + str(error) + "\\n").encode())
            os._exit(1)
        with contextlib.suppress(OSError):  # Another process has been faster.
            os.rename(unpacked, folders[-1])
at = sys.path.index(os.path.dirname(__file__))
sys.path[at:at] = [os.path.abspath(folder) for folder in folders]
for folder in folders[len(sent.get("folders", ())):]:
    site.addsitedir(folder)
if "NORIA_CONDA_PYTHONPATH" in os.environ and not sys.flags.ignore_environment:
    search = map(os.path.abspath, os.environ["NORIA_CONDA_PYTHONPATH"].split(":"))
    sys.path[:0] = [folder for folder in search if folder not in sys.path[:at]]
"""
"""The module that adds what `noria.jail.conda.sent` describes. It must run under any Python 3."""
LOAD_SENT = (
    "import os; {'NORIA_CONDA_SENT', 'NORIA_CONDA_PYTHONPATH'}.isdisjoint(os.environ) "
    "or __import__('_noria_sent')\n"
)


class SetUpProblem(Exception):
    """The reason why there is no environment."""


def step(text: str) -> None:
    """Tell the node what happens now."""
    print(STEP + text, file=sys.stderr, flush=True)


def link() -> list[Any]:
    """Put all packages into the prefix, and return their records with dependencies first."""
    import rattler

    records = []
    index = Path("/tmp/index.json")
    for archive in sorted(set(ARCHIVES.iterdir()) - set(ARCHIVES.glob("*.whl"))):
        try:
            index.write_text(rattler.IndexJson.from_package_archive(archive).to_json())
            facts = rattler.PackageRecord.from_index_json(index)
        except Exception as error:
            raise SetUpProblem(f"{archive.name} is no conda package ({error})") from error
        records.append(rattler.RepoDataRecord(facts, archive.name, archive.as_uri(), ARCHIVES.as_uri()))
    step(f"linking {len(records)} conda packages")
    # On the prefix's own mount, the files are linked instead of copied.
    unpacked = PREFIX / f".unpacked-{os.urandom(8).hex()}"
    # Each unpacking can take over 100 MiB of memory. The unused HTTP client would miss the certificates.
    config = rattler.Config.from_toml("concurrency.downloads = 2\ntls-no-verify = true")
    linking = rattler.install(
        records, PREFIX, unpacked, execute_link_scripts=False, show_progress=False, config=config
    )
    try:
        asyncio.run(linking)
    except Exception as error:
        raise SetUpProblem(f"its packages cannot be linked ({error})") from error
    shutil.rmtree(unpacked)
    return list(rattler.PackageRecord.sort_topologically([*records]))


def needs_of(records: list[Any]) -> list[dict[str, object]]:
    """Return each distinct dependency or constraint on a virtual package, with one package that has it."""
    from rattler import MatchSpec
    from rattler.exceptions import InvalidMatchSpecError

    needs = {}
    for record in records:
        for is_constraint, texts in (False, record.depends), (True, record.constrains):
            for text in [text for text in texts if text.startswith("__")]:
                with suppress(InvalidMatchSpecError):
                    spec = MatchSpec(text)
                    build = spec.build or ""
                    # This has a build for each model of processor, but all of them only stand for its level.
                    if record.name.source == "_x86_64-microarch-level":
                        build = f"x86_64_v{record.version}".removesuffix("_v1")
                    if spec.condition is None:
                        needs[spec.name.normalized, spec.version or "", build, is_constraint] = record
    fields = "name", "version", "build", "is_constraint"
    return [dict(zip(fields, need, strict=True), package=one.name.source) for need, one in needs.items()]


def activated_variables() -> dict[str, str]:
    """Return the variables with which the activation's scripts begin."""
    variables = {**os.environ, "CONDA_PREFIX": str(PREFIX), "PATH": f"{PREFIX}/bin:{os.environ['PATH']}"}
    variables |= {"CONDA_DEFAULT_ENV": str(PREFIX), "CONDA_SHLVL": "1"}
    for file in sorted(PREFIX.glob("etc/conda/env_vars.d/*.json")):
        variables |= {name: str(value) for name, value in json.loads(file.read_bytes()).items()}
    return variables


def run_activated(script: str, variables: dict[str, str], what: str) -> None:
    """Run shell code in the activated environment, and raise `SetUpProblem` unless it succeeds."""
    shell = shutil.which("bash") or "/bin/sh"
    with Path("/tmp/noria-output").open("w+b") as output:
        code = subprocess.call(
            [shell, "-c", ACTIVATE + script],
            stdout=output,
            stderr=output,
            cwd=PREFIX,
            env=activated_variables() | variables,
        )
        if code:
            # Conda asks scripts to report only through this file.
            if (messages := PREFIX / ".messages.txt").is_file():
                output.write(messages.read_bytes()[-LAST_WORDS_BYTES:])
            output.seek(max(0, output.seek(0, os.SEEK_END) - LAST_WORDS_BYTES))
            words = output.read().decode(errors="replace").strip() or "no output"
            raise SetUpProblem(f"{what} has failed with exit code {code}, in a jail without network: {words}")


def run_scripts(records: list[Any]) -> None:
    """Run each post-link script. Pre-link scripts, which conda has deprecated, are refused."""
    for record in records:
        if os.path.lexists(PREFIX / "bin" / f".{record.name.source}-pre-link.sh"):
            raise SetUpProblem(f"{record.name.source} needs a pre-link script: choose another build of it")
    scripts = [(one, PREFIX / "bin" / f".{one.name.source}-post-link.sh") for one in records]
    for record, script in [(one, script) for one, script in scripts if os.path.lexists(script)]:
        what = f"the post-link script of {record.name.source}"
        step(f"running {what}")
        variables = {
            "PREFIX": str(PREFIX),
            "ROOT_PREFIX": str(PREFIX),
            "PKG_NAME": record.name.source,
            "PKG_VERSION": str(record.version),
            "PKG_BUILDNUM": str(record.build_number),
        }
        run_activated(f'cd {PREFIX}/bin && "$0" {shlex.quote(str(script))}', variables, what)
        (PREFIX / ".messages.txt").unlink(missing_ok=True)


def install_wheels() -> None:
    """Let the environment's own pip install the wheels, as conda does. It removes what they replace."""
    # With a path in place of a name, pip would record the package as one from a local file.
    pins = sorted("==".join(wheel.name.split("-")[:2]) for wheel in ARCHIVES.glob("*.whl"))
    if not pins:
        return
    step(f"installing {len(pins)} packages with pip")
    command = [f"{PREFIX}/bin/python", "-I", "-m", "pip", "--isolated", "install", "--quiet", "--no-index"]
    command += ["--no-deps", "--force-reinstall", "--no-compile", "--no-cache-dir", "--only-binary=:all:"]
    command += ["--disable-pip-version-check", f"--find-links={ARCHIVES}", *pins]
    run_activated(shlex.join(command), {}, "its pip")


def compile_python() -> None:
    """Write the bytecode that no call could. As in conda, files that do not compile are left alone."""
    for sites in {one.resolve() for one in PREFIX.glob("lib/python*/site-packages")}:
        (sites / "00-noria.pth").write_text(FORGET_WHEELS + LOAD_SENT)
        (sites / "_noria_sent.py").write_text(ADD_SENT)
        if os.access(python := PREFIX / "bin" / "python", os.X_OK):
            step("compiling Python files")
            command = [str(python), "-E", "-m", "compileall", "-q", str(sites.parent)]
            subprocess.call(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def activate(given: dict[str, str]) -> dict[str, str]:
    """Return the variables that the activation changes. As in conda, its scripts begin with the `given`."""
    step("activating the conda environment")
    listing = Path(f"/tmp/variables-{os.urandom(8).hex()}")
    run_activated(f"/usr/bin/env -0 > {listing}", given, "its activation")
    if not listing.exists():
        raise SetUpProblem("a script in etc/conda/activate.d ends the shell")
    pairs = (os.fsdecode(pair).partition("=") for pair in listing.read_bytes().split(b"\0") if pair)
    after = {name: value for name, _, value in pairs if name not in SHELLS_OWN}
    return {name: value for name, value in after.items() if name in given or os.environ.get(name) != value}


def set_up() -> dict[str, object]:
    """Make the environment, and describe it."""
    records = link()
    run_scripts(records)
    install_wheels()
    compile_python()
    return describe({}) | {"needs": needs_of(records)}


def describe(given: dict[str, str]) -> dict[str, object]:
    """Return what a call gets from the activated environment."""
    variables = activate(given)
    # The machine's folders may change while the environment stays, so each jail adds them itself.
    folders = [Path(os.path.normpath(one)) for one in variables.pop("PATH", "").split(":")]
    search = [one for one in dict.fromkeys(folders) if one.is_relative_to(PREFIX) and one.is_dir()]
    files = [file for folder in search for file in folder.iterdir()]
    programs = {file.name for file in files if file.is_file() and os.access(file, os.X_OK)}
    return {"variables": variables, "search": list(map(str, search)), "programs": sorted(programs)}


if __name__ == "__main__":
    sys.path.append(str(TOOLS))
    try:
        answer = describe(json.loads(os.environ.pop(GIVEN))) if GIVEN in os.environ else set_up()
    except (SetUpProblem, OSError, ValueError) as problem:
        answer = {"problem": str(problem).encode(errors="replace").decode()}
    print(json.dumps(answer), flush=True)
    # The threads of py-rattler can crash an interpreter that shuts down.
    os._exit(0)
