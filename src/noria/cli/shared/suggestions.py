"""What a user may have meant by a command that does not exist."""

from __future__ import annotations

from collections.abc import Iterator
from difflib import get_close_matches
from typing import Any, Final

SYNONYMS: Final = (
    ("status", "show", "info", "inspect", "describe", "balance"),
    ("list", "ls", "ps"),
    ("down", "close", "cancel", "remove", "exit", "stop", "delete", "rm", "kill", "destroy", "uninstall"),
    ("up", "start", "run", "serve", "submit"),
    ("new", "create", "init"),
    ("install", "pull", "download"),
    ("top-up", "faucet", "fund", "deposit"),
    ("send", "transfer", "pay"),
)
"""The words that Noria and other tools use for similar steps."""
ELSEWHERE: Final = {
    "version": "--version",
    "completion": "--install-completion",
    "serve-model": "model serve",
    "miner start": "mine",
    "miner run": "mine",
    "app update": "deploy",
    "app create": "deploy",
}
"""The mistakes that no rule below explains."""
TYPO_SIMILARITY: Final = 0.75
"""One wrong letter in four. A looser match would hide a command that has the very name in another group."""
SUGGESTIONS_MAX: Final = 4


def add_suggestions(group: Any) -> None:
    """Let a group and its imported subgroups answer an unknown command with those that come near."""
    if not hasattr(group, "commands"):
        return
    resolve = group.resolve_command

    def resolve_or_suggest(ctx: Any, args: list[str]) -> Any:
        is_unknown = args[0] not in list(group.commands) and not args[0].startswith("-")
        if is_unknown and not ctx.resilient_parsing and (meant := _meant(ctx, args[0].lower(), args[1:])):
            choices = " or ".join(map(repr, meant[:SUGGESTIONS_MAX]))
            ctx.fail(f"No such command {args[0]!r}. Did you mean {choices}?")
        return resolve(ctx, args)

    group.resolve_command = resolve_or_suggest
    if isinstance(group.commands, dict):
        for child in group.commands.values():
            add_suggestions(child)


def _meant(ctx: Any, word: str, rest: list[str]) -> list[str]:
    if word == "help":
        return [" ".join([ctx.command_path, *rest, "--help"])]
    if known := ELSEWHERE.get(" ".join([*ctx.command_path.split()[1:], word])):
        return [f"noria {known}"]
    siblings = list(ctx.command.commands)
    synonyms = next((words for words in SYNONYMS if word in words), (word,))
    near = [name for name in synonyms if name in siblings]
    root = ctx.find_root().command
    if near and ctx.parent is not None:
        return near
    if above := [name for name in root.commands if name in synonyms and ctx.parent is not None]:
        return [f"noria {name}" for name in above]
    if typos := get_close_matches(word, siblings, cutoff=TYPO_SIMILARITY):
        return typos
    # This comes last, because it imports the commands.
    paths = list(_paths(ctx.command, ctx.command_path))
    exact = [path for path in paths if path.endswith(f" {word}")]
    similar = [path for name in synonyms for path in paths if path.endswith(f" {name}")]
    return exact or similar


def _paths(group: Any, path: str) -> Iterator[str]:
    for name, child in getattr(group, "commands", {}).items():
        if not child.hidden:
            yield f"{path} {name}"
            yield from _paths(child, f"{path} {name}")
