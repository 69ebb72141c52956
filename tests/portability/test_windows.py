"""On Windows, the package and the command end with one sentence that names WSL 2."""

import os
import shutil
import subprocess
import sys
import zipfile
from importlib.util import find_spec
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[2]
WINDOWS_PYTHON = REPOSITORY / "build" / "windows-python" / "python.exe"
SENTENCE = "Noria runs on Windows only inside WSL 2: run `wsl --install`, and install Noria there"
LAUNCHER = "import sys\nfrom noria.cli.main import main\nsys.exit(main())\n"
CATCHING = """
import sys
try:
    import noria
except ImportError as error:
    print(error)
    print(sorted(name for name in sys.modules if name.startswith("noria")))
"""


@pytest.fixture(scope="module")
def wine(tmp_path_factory):
    if not (shutil.which("wine") and shutil.which("wineserver")):
        pytest.skip("Wine is not installed")
    if not WINDOWS_PYTHON.exists():
        pytest.skip(f"there is no Python for Windows at {WINDOWS_PYTHON}")
    environment = os.environ | {
        "WINEPREFIX": str(tmp_path_factory.mktemp("wine")),
        "WINEDEBUG": "-all",
        # Wine would offer to download .NET and a browser, and write menu entries.
        "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe=",
        "PYTHONPATH": f"Z:{REPOSITORY / 'src'}",
    }
    try:
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        subprocess.run(["wine", "wineboot", "--init"], env=environment, timeout=240, check=True, **quiet)
        yield ["wine", WINDOWS_PYTHON], environment
    finally:
        # Each prefix has its own server.
        subprocess.run(["wineserver", "--kill"], env=environment, timeout=60)


@pytest.fixture(params=["patched", pytest.param("wine", marks=pytest.mark.conformance)])
def python(request, tmp_path):
    """Runs a Python for Windows, or this one with Windows' name."""
    if request.param == "wine":
        command, environment = request.getfixturevalue("wine")
    else:
        (tmp_path / "sitecustomize.py").write_text("import sys\nsys.platform = 'win32'\n")
        command, environment = [sys.executable], os.environ | {"PYTHONPATH": str(tmp_path)}

    def run(*words):
        done = subprocess.run(
            [*command, "-B", *words],
            cwd=tmp_path,
            env=environment,
            input="",
            capture_output=True,
            text=True,
            timeout=120,
        )
        # Debian's wrapper warns if Wine's 32-bit half is missing.
        advice = ("it looks like wine32", "multiarch needs", "execute ", "apt-get ")
        errors = [line for line in done.stderr.splitlines() if not line.startswith(advice)]
        return done.returncode, done.stdout.splitlines(), errors

    return run


def test_the_import_fails_before_it_loads_a_package(python):
    assert python("-c", CATCHING) == (0, [SENTENCE, "[]"], [])


def test_the_command_prints_only_the_sentence(python, tmp_path):
    # pip's launcher is a program with an archive at its end, which it gives to Python.
    with zipfile.ZipFile(tmp_path / "noria.exe", "w") as archive:
        archive.writestr("__main__.py", LAUNCHER)
    assert python("./noria.exe", "--help") == (1, [], [f"error: {SENTENCE}"])
    assert python("-m", "noria.cli.main", "doctor") == (1, [], [f"error: {SENTENCE}"])


def test_pip_gets_the_sentence_before_anything_is_built(python):
    scripts = os.path.relpath(REPOSITORY / "scripts", "/")
    load = f"import sys; sys.path.insert(0, '/{scripts}'); import build_backend"
    assert python("-c", load) == (1, [], [SENTENCE])


@pytest.mark.conformance
@pytest.mark.parametrize("python", ["wine"], indirect=True)
def test_pip_reaches_the_sentence_before_it_looks_for_a_dependency(python):
    options = ("--no-index", "--no-build-isolation", "--disable-pip-version-check")
    # This environment's pip is pure Python, so it also runs there.
    pip = Path(find_spec("pip").origin).with_name("__pip-runner__.py")
    code, _, errors = python(f"Z:{pip}", "install", *options, f"Z:{REPOSITORY}")
    assert code != 0
    assert SENTENCE in map(str.strip, errors), errors
    assert not any("Traceback" in line for line in errors), errors
