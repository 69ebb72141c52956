"""Programs for pools seed each worker from its process id, name or number."""

import multiprocessing
import os
import shutil
import threading
import warnings
from dataclasses import replace
from os import getpid

import pytest

from noria import NativeExecutor, RepeatedRandomNumbers, RunChanged
from noria.client.resume.identity.fingerprint import NORIA, Fingerprint
from noria.jail.process import Jail
from noria.native.backend import NativeBackend, NativeCalls
from noria.native.identity.calls import NativeIdentities, NativeIdentity
from tests.native.jails import require_jail

pytestmark = pytest.mark.slow


def in_two_workers(function):
    """Return a function's results in two jails, and the warnings of repeated numbers."""
    require_jail()
    with warnings.catch_warnings(record=True) as caught, NativeExecutor.local(1) as executor:
        warnings.simplefilter("always")
        views = [executor.options(memory=size) for size in ("256 MiB", "300 MiB")]
        results = [view.submit(function).result() for view in views for _ in range(2)]
    assert results[::2] == results[1::2]
    return results[::2], [str(each.message) for each in caught if each.category is RepeatedRandomNumbers]


def name_and_number():
    process = multiprocessing.current_process()
    child = multiprocessing.Process()
    return process.name, process._identity[0], int(process.name.split("-")[1]), child._identity[:-1]


def test_workers_differ_in_all_that_differs_in_a_pool():
    results, warned = in_two_workers(lambda: (os.getpid(), threading.get_native_id(), *name_and_number()))
    assert all(one != other for one, other in zip(*results, strict=True))
    assert not warned


@pytest.mark.long
@pytest.mark.parametrize("read", [lambda: (os.getpid(), threading.get_native_id()), name_and_number])
def test_the_workers_of_replicas_agree_and_bring_a_warning(monkeypatch, read):
    # This machine's jail stands for the miners of a job with two replicas.
    def as_replica(backend, *given, **named):
        call = header(backend, *given, **named)
        assert not call.env, "miners of 0.3.0 refuse variables"
        return call.as_replica()

    header = NativeBackend._header
    with_options = NativeCalls.with_options
    monkeypatch.setattr(NativeBackend, "_header", as_replica)
    monkeypatch.setattr(
        NativeCalls,
        "with_options",
        lambda calls, options, *rest: with_options(calls, replace(options, replicas=2), *rest),
    )
    (one, other), (warning,) = in_two_workers(read)
    assert one == other
    assert "several replicas" in warning


@pytest.fixture
def equal_ids(monkeypatch):
    """Give all jails the same process ids, as two miners may by chance."""
    monkeypatch.setattr(Jail, "move_process_ids", lambda *_: None)


@pytest.mark.long
@pytest.mark.parametrize(
    "read",
    [lambda: getpid(), lambda: multiprocessing.current_process().pid, lambda: threading.get_native_id()],
)
def test_an_id_that_two_workers_have_read_brings_a_warning(equal_ids, read):
    results, (warning,) = in_two_workers(read)
    assert results == [2, 2]
    assert "same process id" in warning


@pytest.mark.long
def test_equal_ids_that_only_libraries_and_the_jail_read_bring_none(equal_ids):
    results, warned = in_two_workers(name_and_number)
    assert all(one != other for one, other in zip(*results, strict=True))
    assert not warned


@pytest.mark.long
@pytest.mark.parametrize("has_old_form", [False, True])
def test_results_of_release_4_are_reused_unless_their_code_reads_the_worker(
    tmp_path, monkeypatch, capsys, has_old_form
):
    def constant():
        return os.urandom(8)

    size = 8

    def seeded():
        return os.getpid(), os.urandom(size)

    def as_released(identity, *arguments):
        parts = dict(present(identity, *arguments).parts)
        parts.pop("the ids of the workers", None)
        if has_old_form:
            parts["a wrapper"] = b"OLD_FINGERPRINT"
        return Fingerprint(parts | {NORIA: b"another bootstrap"})

    def with_purpose(identity, *arguments):
        """Stand for a wrapper such as Numba's, which that release hashed differently."""
        return plain(identity, *arguments) | Fingerprint(
            {"a wrapper": identity.builder.origins.purpose.name.encode()}
        )

    def run(function, folder="run", **options):
        with NativeExecutor.local(memory="256 MiB", resume=tmp_path / folder, **options) as executor:
            return executor.submit(function).result()

    require_jail()
    plain = NativeIdentities.fingerprint
    if has_old_form:
        monkeypatch.setattr(NativeIdentities, "fingerprint", with_purpose)
        monkeypatch.setattr(NativeIdentity, "has_old_form", True)
    present = NativeIdentities.fingerprint
    with monkeypatch.context() as patch:
        patch.setattr(NativeIdentities, "fingerprint", as_released)
        saved = run(constant)
        former = run(seeded)
    assert run(constant) == saved
    size = 9
    with pytest.raises(RunChanged):
        run(seeded)
    size = 8
    shutil.copytree(tmp_path / "run", tmp_path / "copy")
    assert run(seeded, "copy", changed="keep") == former
    assert (new := run(seeded)) != former
    assert "1 result ran again because of process ids" in capsys.readouterr().err
    assert run(seeded) == new
    assert "ran again" not in capsys.readouterr().err
