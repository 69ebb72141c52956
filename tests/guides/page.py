r"""Reads the steps of a page: the files that its reader saves, the commands, and the output that it shows.

- An ``sh`` block holds one command on each line. A final backslash continues the line.
- A command must succeed, unless its comment says "fails" or names another status, as "exit status 4" does.
- A command whose comment says "keeps running" ends its block. The next commands run in a second terminal,
  as soon as it has printed the output that the page shows.
- A command whose comment begins like "on ws2, ws3 and ws4" or "on the laptop" runs on these machines, which
  have the saved files. If it "waits", the next commands run meanwhile.
- A command gets the latest printed invitation or submitted job in place of the page's example.
- A ``text`` block shows output of the ``sh`` block before it: some lines, in order, with ``…`` for anything.
  If the paragraph before it says "vary", any number or hexadecimal string matches any other.
- A block is a file if the paragraph before it ends with the file's name and a colon.
- The reader skips a block after the line ``<!-- tested by FILE::TEST -->`` or ``<!-- not run: REASON -->``.
"""

import re
from dataclasses import dataclass, replace

BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FILE_NAME = re.compile(r"\b(?:[Ss]ave|[Ww]rite)\b.*`([\w./-]+\.\w+|Snakefile)`:\Z", re.DOTALL)
SKIPPED = re.compile(r"<!-- (?:tested by (\S+)|not run: .+) -->")
NUMBER = re.compile(r"0x[0-9a-fA-F]+|\d+(?:[.,]\d+)*")


@dataclass(frozen=True, slots=True)
class File:
    name: str
    content: str


@dataclass(frozen=True, slots=True)
class Commands:
    lines: tuple[str, ...]
    shown: str = ""
    numbers_vary: bool = False

    def missing_from(self, output: str) -> str | None:
        """Return the first shown line that the output lacks."""
        rest = self._plain(output)
        for line in self.shown.splitlines():
            pieces = (re.escape(piece.strip()) for piece in self._plain(line).split("…"))
            found = re.search(rf"(?<!\w)(?:{'.*?'.join(pieces)})(?!\w)", rest)
            if found is None:
                return line
            rest = rest[found.end() :]
        return None

    def _plain(self, text: str) -> str:
        return re.sub(r"[ \t]+", " ", NUMBER.sub("0", text) if self.numbers_vary else text)


def says(line: str, words: str) -> bool:
    """Tell whether a command's comment contains the words."""
    return words in line.partition("  # ")[2]


def expected_status(line: str) -> int:
    named = re.search(r"  # exit status (\d+)", line)
    return int(named[1] if named else says(line, "fails"))


def opening(page: str) -> str:
    """Return a page up to the end of the first section that has commands."""
    first = next((block for block in BLOCK.finditer(page) if block[1] == "sh"), None)
    assert first is not None, "the page has no sh block"
    return page[: first.end()] + page[first.end() :].split("\n## ")[0]


def steps(text: str) -> list[File | Commands]:
    found: list[File | Commands] = []
    for block in BLOCK.finditer(text):
        language, content = block.groups()
        paragraph = text[: block.start()].rstrip().rpartition("\n\n")[2]
        if SKIPPED.fullmatch(paragraph.rpartition("\n")[2]):
            continue
        if name := FILE_NAME.search(paragraph):
            found.append(File(name[1], content))
        elif language == "sh":
            found.append(Commands(tuple(filter(None, content.replace("\\\n", "").splitlines()))))
        else:
            last = found[-1] if found else None
            assert language == "text", f"this block is neither a file, commands nor output:\n{content}"
            assert isinstance(last, Commands), f"no commands precede this output:\n{content}"
            shown = last.shown + content
            found[-1] = replace(last, shown=shown, numbers_vary=last.numbers_vary or "vary" in paragraph)
    return found
