"""Install the Python packages of native calls from the miner's own index, and cache them.

`installer.py` follows a call's requirements. One run of pip downloads all wheels that are known to be
missing (`index.py`). Each is unpacked into a folder of its own (`unpack.py`), so that no package can alter
another member's packages. An environment is a tree of hard links to such folders (`cache.py`).

No installed code runs here. An agent uses no index: its miner downloads each wheel into the same kind of
cache, and passes it on.
"""

from noria.jail.packages.cache import FREE_BYTES_MIN, PACKAGES_MAX
from noria.jail.packages.installer import Packages, WheelSupplier
from noria.jail.packages.tools import POLL_SECONDS, NoWheel

__all__ = ["FREE_BYTES_MIN", "PACKAGES_MAX", "POLL_SECONDS", "NoWheel", "Packages", "WheelSupplier"]
