"""Each executor takes the options that the table gives it, and explains all others."""

import inspect
import os
import re
from functools import partial
from multiprocessing import get_context

import pytest
from joblib import parallel_config

import noria.joblib
from noria import Executor, LocalExecutor, NativeExecutor, Pool, ProgramExecutor
from noria.account.wallet import Wallet
from noria.client.dispatch.options import OPTIONS, ExecutorKind, options_of, why_missing
from noria.client.job.settings import JobOptions
from tests.client.network_world import world
from tests.market.requester.fakes import key_of
from tests.native.jails import require_jail

CONSTRUCTORS = {
    ExecutorKind.VERIFIED: Executor,
    ExecutorKind.LOCAL: LocalExecutor,
    ExecutorKind.NATIVE: NativeExecutor,
    ExecutorKind.LOCAL_NATIVE: NativeExecutor.local,
    ExecutorKind.PROGRAM: ProgramExecutor,
}


def complaint(kind, **options):
    program = [bytes(32)] if kind is ExecutorKind.PROGRAM else []
    with pytest.raises(TypeError) as refused:
        CONSTRUCTORS[kind](*program, **options)
    return str(refused.value)


@pytest.mark.parametrize("kind", ExecutorKind)
def test_the_table_has_exactly_the_parameters_of_each_executor(kind):
    parameters = inspect.signature(CONSTRUCTORS[kind]).parameters.keys() - {"refused", "options"}
    if kind is ExecutorKind.PROGRAM:
        parameters |= JobOptions.__annotations__.keys()
    assert parameters == options_of(kind)


@pytest.mark.parametrize("kind", ExecutorKind)
def test_each_other_option_is_explained(kind):
    for name in OPTIONS.keys() - options_of(kind):
        reason = why_missing(kind, name)
        assert reason
        assert re.search(f"{name}.* {re.escape(reason)}", complaint(kind, **{name: None}))


@pytest.mark.parametrize("kind", ExecutorKind)
def test_a_misspelt_option_is_named_even_if_it_is_false(kind):
    assert complaint(kind, progres=False).endswith("'progres': did you mean 'progress'?")


@pytest.mark.parametrize("make", [Executor, NativeExecutor])
def test_a_number_of_workers_is_not_taken_for_a_budget(make):
    with pytest.raises(ValueError, match=rf"^budget .* 4 wei.* {make.__name__}\(max_workers=4\)"):
        make(4)
    with pytest.raises(ValueError, match=r"^max_workers must"):
        make(budget=4, max_workers=0)
    with pytest.warns(UserWarning, match="1 wei"), pytest.raises(ValueError, match=r"^max_workers must"):
        make(1, resume="run", max_workers=1.5)


@pytest.mark.slow
def test_max_workers_is_the_size_that_libraries_see(monkeypatch, tmp_path):
    options = {"max_workers": 4, "wallet": Wallet(key_of(4_711))}
    with world(monkeypatch, tmp_path):
        for make in Executor, NativeExecutor:
            with make(**options) as executor, Pool(executor=executor) as pool:
                assert executor._max_workers == len(pool._pool) == 4
        with Pool(**options) as pool:
            assert len(pool._pool) == 4


@pytest.mark.slow
@pytest.mark.parametrize("native", [False, True])
@pytest.mark.parametrize("make", [Pool, partial(parallel_config, "noria")])
def test_local_alone_moves_a_pool_or_a_block_to_this_machine(make, native):
    if native:
        require_jail()
    with make(local=True, native=native, max_workers=1, budget="1 NOR", replicas=3) as opened:
        executor = (opened if make is Pool else opened["backend"]).executor
        assert type(executor) is (NativeExecutor if native else LocalExecutor)
        assert executor._max_workers == 1
    with pytest.raises(TypeError, match="budgte"):
        make(local=True, native=native, budgte="1 NOR")


def test_a_local_jail_does_not_drop_detach_silently():
    require_jail()
    options = {"local": True, "native": True, "detach": "1d"}
    with pytest.raises(ValueError, match="detach needs miners"):
        Pool(**options)
    with pytest.raises(TypeError, match="detach, which needs miners"):
        parallel_config("noria", **options)


@pytest.mark.slow
def test_a_jail_takes_the_options_of_a_process_pool():
    def count(_):
        os.environ["CALLS"] = os.environ.get("CALLS", "") + "x"
        return len(os.environ["CALLS"])

    require_jail()
    with NativeExecutor.local(1, mp_context=get_context("spawn"), max_tasks_per_child=2) as executor:
        assert list(executor.map(count, range(8))) == [1, 2] * 4
    with pytest.raises(ValueError, match=r"^max_tasks_per_child must"):
        NativeExecutor.local(max_tasks_per_child=0)


@pytest.mark.parametrize("kind", ExecutorKind)
@pytest.mark.parametrize("allow", [["FileNotFound"], "FileNot", [UserWarning], [3], True])
def test_only_a_known_difference_can_be_allowed(kind, allow):
    program = [bytes(32)] if kind is ExecutorKind.PROGRAM else []
    with pytest.raises(ValueError, match=r"^allow does not know .*: choose from FileNotSent"):
        CONSTRUCTORS[kind](*program, allow=allow)


@pytest.mark.slow
@pytest.mark.parametrize("native", [False, True])
@pytest.mark.parametrize("make", [Pool, partial(parallel_config, "noria")])
def test_a_difference_is_allowed_by_its_name_or_its_class(make, native):
    if native:
        require_jail()
    with make(
        local=True, native=native, max_workers=1, allow=["FileNotSent", noria.SandboxWarning]
    ) as opened:
        allowed = (opened if make is Pool else opened["backend"]).executor._dispatcher.files.allowed
    assert allowed == {"FileNotSent", "SandboxWarning"}
    allowed.check(noria.FileNotSent, "it lacks a file")
    with pytest.raises(noria.ImportNotSent, match=r'^it lacks a module\. .*allow=\["ImportNotSent"\]'):
        allowed.check(noria.ImportNotSent, "it lacks a module")
