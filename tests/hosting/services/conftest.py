import pytest

from noria.hosting.services.host import working
from noria.hosting.services.jail import data


@pytest.fixture(autouse=True)
def no_disk_flushes():
    """Flushing a whole disk would wait for the other tests' files."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(working, "sync_data", lambda _: None)
        patch.setattr(data, "sync_data", lambda _: None)
        patch.setattr(data, "sync_folder", lambda _: None)
        yield
