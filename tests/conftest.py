"""Fixtures that the tests of several packages share."""

import decimal
import fcntl
import gc
import importlib
import itertools
import os
import random
import re
import signal
import sys
import time
import warnings
import weakref
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from pathlib import Path
from types import ModuleType

import msgspec
import pytest
import structlog
from hypothesis import settings
from hypothesis.internal.conjecture import providers

from noria._core import Engine
from noria.client import diagnostics
from noria.client.dispatch import unread_errors
from noria.client.files.delivery import writer
from noria.client.job import settings as settings_module
from noria.client.job.exit import UNRAISED
from noria.client.job.vouched import VOUCHED
from noria.client.resume.program import counts_of_run
from noria.client.resume.report import ReuseReport
from noria.client.survey import is_own
from noria.execution.accounts import DevAccount, dev_accounts
from noria.execution.spec.chain_spec import ChainSpec, dev_spec
from noria.functions.capture.analysis import changes
from noria.inference.models.builtin import BUILT_IN, resolve_model
from noria.inference.models.machine import writing
from noria.inference.models.store import InstalledModel, ModelStore
from noria.market.requester.verification.policy import SAMPLE
from noria.pool import differences
from noria.primitives.disk.file_lock import release_lock
from noria.work.runtimes import SCIENCE, Runtime, RuntimeProblem, installed
from tests.cases import CASES
from tests.inference.model_download import download_or_skip
from tests.inference.tiny_model import install_tiny
from tests.skips import fail_unexpected_skip

GENESIS_TIMESTAMP = 1_700_000_000
REPOSITORY = Path(__file__).resolve().parent.parent
PEERS = REPOSITORY / "build" / "npm" / "node_modules"
HAS_NEW_SEEDS = bool(os.environ.get("NORIA_NEW_SEEDS"))
_folder_numbers = itertools.count()

# These libraries raise the recursion limit of the process when they are first imported, after which deep
# input ends the process where it should raise. Only tests use them, so tests put the limit back.
_limit = sys.getrecursionlimit()
for _library in ("py_ecc", "ethereum"):
    with suppress(ImportError):
        importlib.import_module(_library)
sys.setrecursionlimit(_limit)

# A program in the background of a shell ignores interrupts, and so would every program that tests start.
signal.signal(signal.SIGINT, signal.default_int_handler)

# Miners' workers would starve beside the other tests.
os.environ["NORIA_NICENESS"] = "0"

# Most tests are about named files. See the fixture `project_view`.
os.environ["NORIA_PROJECT"] = "off"

# Two busy cores say nothing about the code under test. The examples are the same on every run, unless
# `make soak` asks for new ones.
settings.register_profile("noria", deadline=None, max_examples=50 * CASES, derandomize=not HAS_NEW_SEEDS)
settings.load_profile("noria")
if settings().derandomize:
    # Hypothesis also draws constants from the modules that are loaded, which depend on the earlier tests.
    pytest.MonkeyPatch().setattr(providers, "_get_local_constants", providers.Constants)

pytest_make_collect_report = fail_unexpected_skip
pytest_runtest_makereport = fail_unexpected_skip


def pytest_itemcollected(item: pytest.Item) -> None:
    if "science" in getattr(item, "fixturenames", ()) or item.get_closest_marker("science"):
        item.add_marker("science")
        item.add_marker("long")
    if "real_model_folder" in getattr(item, "fixturenames", ()) or item.get_closest_marker("model"):
        item.add_marker("model")
        item.add_marker(pytest.mark.timeout(900))  # The first test also waits for the download and import.
        item.add_marker("long")
    if item.get_closest_marker("long"):
        item.add_marker("slow")


@pytest.hookimpl(trylast=True)  # So that `-k` can choose any case of a sampled test.
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if CASES == 1:
        items[:] = _sample(items)
    items.sort(key=lambda item: item.get_closest_marker("early") is None)


def _sample(items: list[pytest.Item]) -> Iterator[pytest.Item]:
    """Keep the first case and then every nth of a test that is marked ``sampled(n)``."""
    seen: Counter[str] = Counter()
    for item in items:
        marker = item.get_closest_marker("sampled")
        function = item.nodeid.partition("[")[0]
        if marker is None or seen[function] % marker.args[0] == 0:
            yield item
        seen[function] += 1


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exempt the imported modules from garbage collection, whose full passes would stall running tests."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True, specname="pytest_make_collect_report")
def pytest_collect_in_turn(collector: pytest.Collector) -> Generator[None, object, object]:
    """Let one worker at a time import a test file, so that the others find the bytecode that it caches.

    The workers collect the same files at the same pace. In a new clone, each would compile all of them.
    """
    if not isinstance(collector, pytest.Module) or "PYTEST_XDIST_WORKER" not in os.environ:
        return (yield)
    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        try:
            return (yield)
        finally:
            release_lock(file.fileno())


def pytest_collection_finish() -> None:
    """Fix the limits of messages. msgspec reads each at its first use, when a test may have lowered it."""
    for name in ("noria.light.messages", "noria.market.messages"):
        for value in vars(sys.modules[name]).values() if name in sys.modules else ():
            if isinstance(value, type) and issubclass(value, msgspec.Struct):
                msgspec.msgpack.Decoder(value)


@pytest.fixture
def tmp_path(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An empty folder. To find a free number, pytest's own fixture lists thousands of earlier folders."""
    name = re.sub(r"\W", "_", request.node.name)[:26]
    return tmp_path_factory.mktemp(f"{name}_{next(_folder_numbers)}", numbered=False)


@pytest.fixture(scope="session", autouse=True)
def own_folders(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Nothing that tests do is found in the user's own folders: wallet, jobs, the network started last."""
    home = tmp_path_factory.mktemp("user")
    with pytest.MonkeyPatch.context() as patch:
        for name in ("XDG_DATA_HOME", "XDG_STATE_HOME", "NORIA_MODELS"):
            patch.setenv(name, str(home / name.lower()))
        # The guard of a killed client would outlive its test.
        patch.setenv("NORIA_JOB_GUARD", "off")
        yield


@pytest.fixture(scope="session", autouse=True)
def calls_without_the_tests_filters() -> Iterator[None]:
    """The filter "error" is meant for Noria's own warnings. In calls, it would change their ids and fuel."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(diagnostics, "script_filters", tuple)
        yield


@pytest.fixture(scope="module", autouse=True)
def default_decimal_context() -> Iterator[None]:
    """Undo the precision that importing Vyper sets, which would become part of every captured function."""
    with decimal.localcontext(decimal.Context()):
        yield


@pytest.fixture(scope="module", autouse=True)
def other_tests_are_no_part_of_the_script(request: pytest.FixtureRequest) -> Iterator[None]:
    """Executors and pools read all modules of the user's script. Hide the other tests from them.

    A worker has loaded over a thousand. Reading them costs more than most tests do, and their statements
    would cause warnings that depend on the order of the tests.
    """
    own = request.module.__name__
    package = ".".join(own.split(".")[:2])

    def belongs(module: ModuleType) -> bool:
        name = str(vars(module).get("__name__"))
        is_helper = name.startswith(f"{package}.") and ".test_" not in name
        return name == own or is_helper or not name.startswith("tests.")

    def is_in_script(value: object) -> bool:
        return (type(value) is not ModuleType or belongs(value)) and is_own(value)

    own_modules = changes._own_modules
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(changes, "_own_modules", lambda: list(filter(belongs, own_modules())))
        patch.setattr(changes, "_INDEX", changes._ChangeIndex())
        patch.setattr(differences, "is_own", is_in_script)
        yield


@pytest.fixture(autouse=True)
def seeded_system_random(request: pytest.FixtureRequest) -> Iterator[None]:
    """Seed `SystemRandom` and `secrets` with the test's name, so that its lots are the same on every run."""
    seeded = random.Random(request.node.nodeid)
    process = os.getpid()

    def random_bytes(count: int) -> bytes:
        # Forked processes would otherwise all draw the same bytes.
        return seeded.randbytes(count) if os.getpid() == process else os.urandom(count)

    with pytest.MonkeyPatch.context() as patch:
        if not HAS_NEW_SEEDS:
            patch.setattr(random, "_urandom", random_bytes)
        yield


@pytest.fixture(autouse=True)
def no_last_words_of_other_tests() -> Iterator[None]:
    """What a test leaves open would speak in the middle of another, or when the session has ended."""
    # Under the filter "error", only warnings that cannot raise are shown, such as a job's on a busy machine.
    # A test that cares records them itself.
    with warnings.catch_warnings(record=True):
        yield
        for unread in list(unread_errors.PENDING):
            unread.dismiss()
        writer._close_all()
        UNRAISED.clear()
        VOUCHED.clear()
        for finaliser in list(weakref.finalize._registry):
            if (call := finaliser.peek()) and getattr(call[1], "__func__", None) is ReuseReport.say:
                call[1]()


@pytest.fixture(autouse=True)
def log_as_before() -> Iterator[None]:
    """A command that a test has run in this process leaves no log that goes to that test's output."""
    yield
    structlog.reset_defaults()


@pytest.fixture(scope="session", autouse=True)
def no_pause_in_rehearsals() -> Iterator[None]:
    """The pause before a text's second observation would add a second to each trial and dev request."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("noria.oracle.rehearsal.TEXT_PAUSE_SECONDS", 0)
        yield


@pytest.fixture(scope="session", autouse=True)
def no_default_sample() -> Iterator[None]:
    """A random local run would upset the tests that count runs, or let a lie pass. See `default_sample`."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(settings_module, "SAMPLE", 0.0)
        yield


@pytest.fixture(scope="session", autouse=True)
def each_executor_is_a_run() -> Iterator[None]:
    """Tests resume in one process, where a new executor stands for a script's next run. See `one_run`."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("noria.client.resume.run.counts_of_run", lambda _: {})
        yield


@pytest.fixture
def one_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the test's executors count their calls together, as those of a user's script do."""
    monkeypatch.setattr("noria.client.resume.run.counts_of_run", counts_of_run)


@pytest.fixture
def move_to() -> Iterator[Callable[[str], None]]:
    """Return a function that moves this process to a time zone until the test ends."""
    with pytest.MonkeyPatch.context() as patch:

        def move_to(zone: str) -> None:
            patch.setenv("TZ", zone)
            time.tzset()

        yield move_to
    time.tzset()


@pytest.fixture
def default_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give this process's executors the sample that users get. Other processes always have it."""
    monkeypatch.setattr(settings_module, "SAMPLE", SAMPLE)


@pytest.fixture
def project_view(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give native executors the project view by default, as users have it, also in the test's programs."""
    monkeypatch.delenv("NORIA_PROJECT")


@pytest.fixture(scope="session")
def dev_keys() -> list[DevAccount]:
    """The ten funded accounts of a development chain."""
    return dev_accounts()


@pytest.fixture(scope="session")
def spec(dev_keys: list[DevAccount]) -> ChainSpec:
    """A development chain that begins at `GENESIS_TIMESTAMP`."""
    return dev_spec([account.address for account in dev_keys], GENESIS_TIMESTAMP)


@pytest.fixture
def engine_path(tmp_path: Path) -> Path:
    """An empty folder for an engine's store."""
    return tmp_path / "engine"


@pytest.fixture
def engine(engine_path: Path, spec: ChainSpec) -> Iterator[Engine]:
    """An engine at genesis of ``spec``; it need not survive a power cut."""
    engine = Engine(str(engine_path), spec.engine_json(), sync=False)
    yield engine
    engine.close()


@pytest.fixture(scope="session")
def science() -> Runtime:
    """The python-science runtime in the user's cache; the test is skipped if it is not installed."""
    try:
        return installed(SCIENCE)
    except RuntimeProblem as problem:
        pytest.skip(str(problem))


@pytest.fixture(scope="session")
def tiny_model() -> InstalledModel:
    """A model with random weights, installed as ``tiny`` in this session's store."""
    return install_tiny(ModelStore())


@pytest.fixture(scope="session")
def real_model_folder() -> Path:
    """SmolLM2's published files in the user's cache; the test is skipped if the hub does not deliver."""
    return download_or_skip(BUILT_IN["smollm2"])


@pytest.fixture(scope="session")
def real_model(real_model_folder: Path, tmp_path_factory: pytest.TempPathFactory) -> InstalledModel:
    """SmolLM2, installed as ``smollm2`` in this session's store. All pytest workers share one import."""
    own = tmp_path_factory.getbasetemp()
    shared = (own.parent if "PYTEST_XDIST_WORKER" in os.environ else own) / "real-model"
    with writing(shared, None):
        model = resolve_model("smollm2", ModelStore(shared / "store"))
    return ModelStore().install(
        model.module(), lambda blob, size, path: path.hardlink_to(model.folder / blob.hex()), name=model.name
    )


@pytest.fixture(scope="session")
def anvil_path() -> Path:
    """The anvil program; the test is skipped where npm has not brought it."""
    return _peer("@foundry-rs/anvil-linux-amd64/bin/anvil")


@pytest.fixture(scope="session")
def cast_path() -> Path:
    """The cast program; the test is skipped where npm has not brought it."""
    return _peer("@foundry-rs/cast-linux-amd64/bin/cast")


@pytest.fixture(scope="session")
def ethers_path() -> Path:
    """The ethers package for Node.js; the test is skipped where npm has not brought it."""
    return _peer("ethers")


@pytest.fixture(scope="session")
def solc_path() -> Path:
    """The Solidity compiler for Node.js; the test is skipped where npm has not brought it."""
    return _peer("solc")


def _peer(name: str) -> Path:
    path = PEERS / name
    if not path.exists():
        pytest.skip(f"{name} is not installed: make peers")
    return path
