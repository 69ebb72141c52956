"""The backend with which pip builds Noria: maturin's, but on Windows it ends with one sentence."""

import os
import sys

if sys.platform == "win32":
    sys.exit("Noria runs on Windows only inside WSL 2: run `wsl --install`, and install Noria there")

os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"

from maturin import *  # noqa: F403
