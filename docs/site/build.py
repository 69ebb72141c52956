"""Build the manual's site in ``build/docs/site``. A broken link or any other warning fails the build.

python -m docs.site.build ZENSICAL
"""

from __future__ import annotations

import argparse
import json
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Final

from docs.site import pages, references

REPOSITORY: Final = Path(__file__).resolve().parents[2]
FOLDER: Final = REPOSITORY / "build" / "docs"
GENERATED: Final = {
    "reference/commands.md": references.commands,
    "reference/python-api.md": references.python,
}
"""The pages that generated text continues."""
BUILD_SECONDS_MAX: Final = 600


def main() -> int:
    """Collect the pages, add the references and run Zensical."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("zensical", type=Path, help="the path of the program")
    program = parser.parse_args().zensical.absolute()

    shutil.rmtree(FOLDER, ignore_errors=True)
    source = FOLDER / "source"
    sources = pages.collect(REPOSITORY)
    for name, generate in GENERATED.items():
        sources[Path(name)] += f"\n{generate()}\n".encode()
    for path, content in sources.items():
        (source / path).parent.mkdir(parents=True, exist_ok=True)
        (source / path).write_bytes(content)

    settings = tomllib.loads(Path(__file__).with_name("settings.toml").read_text(encoding="utf-8"))
    settings["nav"] = [{"Home": "index.md"}, *pages.navigation(source / "index.md", source)]
    (FOLDER / "mkdocs.yml").write_text(json.dumps(settings))
    command = [str(program), "build", "--strict"]
    return subprocess.run(command, cwd=FOLDER, timeout=BUILD_SECONDS_MAX).returncode


if __name__ == "__main__":
    raise SystemExit(main())
