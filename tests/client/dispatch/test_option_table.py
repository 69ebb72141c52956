"""Each executor takes the options that the table gives it, and explains all others."""

import inspect
import re

import pytest

from noria import Executor, LocalExecutor, NativeExecutor, ProgramExecutor
from noria.client.dispatch.options import OPTIONS, ExecutorKind, options_of, why_missing
from noria.client.job.settings import JobOptions

CONSTRUCTORS = {
    ExecutorKind.VERIFIED: Executor,
    ExecutorKind.LOCAL: LocalExecutor,
    ExecutorKind.NATIVE: NativeExecutor,
    ExecutorKind.LOCAL_NATIVE: NativeExecutor.local,
    ExecutorKind.PROGRAM: ProgramExecutor,
}


def complaint(kind, **options):
    if kind is not ExecutorKind.PROGRAM:
        with pytest.raises(TypeError) as refused:
            CONSTRUCTORS[kind](**options)
        return str(refused.value)
    # The budget ends the constructor before it looks for a node.
    with pytest.warns(UserWarning, match="ignores") as caught, pytest.raises(ValueError, match="budget"):
        ProgramExecutor(bytes(32), 0, **options)
    assert caught[0].filename == __file__
    return str(caught[0].message)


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
        assert re.search(f"{name}.* {re.escape(reason)}", complaint(kind, **{name: 1}))


@pytest.mark.parametrize("kind", ExecutorKind)
def test_a_misspelt_option_is_named_even_if_it_is_false(kind):
    assert complaint(kind, progres=False).endswith("'progres': did you mean 'progress'?")
