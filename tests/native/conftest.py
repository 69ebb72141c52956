from functools import partial

import pytest

from noria.native import local


@pytest.fixture(scope="module", autouse=True)
def local_calls_have_normal_priority():
    """Beside other tests, a jail with a lower priority would starve, and miss short limits."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local, "MachineSettings", partial(local.MachineSettings, niceness=0))
        yield
