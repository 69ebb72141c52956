"""A service's home folder is part of its data, except the cache."""

import pytest

from noria.hosting.client.kept_options import KeptOptions, own_variables
from noria.hosting.client.packing import chunked
from noria.hosting.version import OPTIONS, Settings

pytestmark = pytest.mark.long

WRITE = """
import os, pwd
from pathlib import Path

Path(pwd.getpwuid(os.getuid()).pw_dir, "by-passwd").write_text("a")
(Path.home() / "by-variable").write_text("b")
(Path.home() / ".cache/tool").mkdir(parents=True)
"""


async def test_the_next_jail_has_the_home_folder_but_not_its_cache(new_service):
    first = await new_service()
    assert await (await first.python(WRITE)).wait() == 0
    await first.jail.close()
    assert await (await new_service()).stdout("cat ~/by-*; ls -A ~/.cache/") == "ab"


async def test_a_link_in_its_place_leads_to_nothing_outside_the_jail(new_service, tmp_path):
    for name in ("data", "outside"):
        (tmp_path / name).mkdir()
    (tmp_path / "data/.home").symlink_to(tmp_path / "outside")
    assert await (await new_service()).stdout("echo runs") == "runs\n"
    assert list((tmp_path / "outside").iterdir()) == []


async def test_a_stored_version_that_has_asked_for_its_home_folder_finds_it(new_service):
    variables = {"HOME": "/data/.home", "XDG_CACHE_HOME": "/.home/.cache"}
    version, chunks = chunked({OPTIONS: b'{"cores":2,"keeps_home":true}'})
    assert KeptOptions.of(version, chunks.__getitem__) == KeptOptions(cores=2)
    assert own_variables(Settings("native", "", variables)) == {}
    earlier = await new_service(variables=variables)
    await earlier.stdout("echo kept > ~/note")
    await earlier.jail.close()
    assert await (await new_service()).stdout("cat ~/note") == "kept\n"
