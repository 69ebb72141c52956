"""The frame of every command: it expands option groups, runs the event loop and prints the result."""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import is_dataclass
from inspect import Parameter, Signature, iscoroutine, signature
from typing import Annotated, Any, Final, get_args

import typer

from noria.cli.shared.help import examples as epilogue
from noria.cli.shared.output import CliOutput, interruptible, note

JsonOption = Annotated[bool, typer.Option("--json", help="Print JSON.")]
_JSON: Final = Parameter("json_output", Parameter.KEYWORD_ONLY, default=False, annotation=JsonOption)


def command(
    app: typer.Typer,
    name: str | None = None,
    *,
    examples: Sequence[str] = (),
    interrupted: str | None = None,
    **settings: Any,
) -> Callable[[Callable[..., Any]], Callable[..., None]]:
    """Register a function or a coroutine function as a command of `app`.

    A parameter that is a dataclass stands for its fields, as `option_groups` explains. A command that returns
    a `CliOutput` gets ``--json`` as its last option. It declares ``json_output`` itself only if it prints
    while it runs, or if the option needs another place or help.

    Parameters
    ----------
    examples
        The command lines at the end of the help.
    interrupted
        What the user should know or do after Ctrl-C.
    settings
        Further arguments of `typer.Typer.command`.

    Examples
    --------
    ::

        @command(app, examples=["noria height"])
        async def height(*, node: NodeOption = None) -> Output:
            async with connected(node) as access:
                head = await access.head()
            return Output(f"block {head.number}", {"number": head.number})
    """

    def register(body: Callable[..., Any]) -> Callable[..., None]:
        @functools.wraps(body)
        def framed(**values: Any) -> None:
            _run(body, values, interrupted)

        options = _options(body)
        framed.__signature__ = Signature(options)  # type: ignore[attr-defined]
        framed.__annotations__ = {option.name: option.annotation for option in options}
        epilog = epilogue(*examples) if examples else None
        return app.command(name, epilog=epilog, **settings)(framed)

    return register


def _options(body: Callable[..., Any]) -> list[Parameter]:
    options = list(options_of(body))
    returned = evaluated_signature(body).return_annotation
    reports = returned is CliOutput or CliOutput in get_args(returned)
    if reports and all(option.name != _JSON.name for option in options):
        options.append(_JSON)
    return options


def _run(body: Callable[..., Any], values: dict[str, Any], interrupted: str | None) -> None:
    try:
        output = call_with_groups(body, values)
        if iscoroutine(output):
            output = _run_loop(output)
    except KeyboardInterrupt:
        if interrupted is not None:
            note(f"interrupted: {interrupted}")
        raise
    if output is None:
        return
    output.print(as_json=values[_JSON.name])
    if output.failure is not None:
        raise output.failure


def _run_loop(body: Coroutine[Any, Any, CliOutput | None]) -> CliOutput | None:
    """Run a coroutine. Until it first waits, Ctrl-C ends it at once, because no cancellation could."""
    import asyncio  # It would delay the commands that need no loop.

    async def run() -> CliOutput | None:
        with ExitStack() as beginning:
            beginning.enter_context(interruptible())
            asyncio.get_running_loop().call_soon(beginning.close)
            return await body

    return asyncio.run(run())


# Groups of options that several commands take, or that a command passes on as one value.
#
# A group is a dataclass. A field is declared like a parameter of a command, and may itself be a group. The
# help lists the options in the order of declaration. Two options of one command cannot have the same field
# name::
#
#     @dataclass(frozen=True, slots=True)
#     class Server:
#         host: Annotated[str, typer.Option(help="Address to listen on.")] = "127.0.0.1"
#
#     @command(app)
#     def serve(*, server: Server) -> None: ...


@functools.cache
def evaluated_signature(target: Callable[..., Any]) -> Signature:
    """Return the signature of a command or a group, with its annotations evaluated."""
    return signature(target, eval_str=True)


def _is_group(parameter: Parameter) -> bool:
    return isinstance(parameter.annotation, type) and is_dataclass(parameter.annotation)


def options_of(target: Callable[..., Any]) -> Iterator[Parameter]:
    """Yield the parameters of a command, with the fields of each group in its place."""
    for parameter in evaluated_signature(target).parameters.values():
        if _is_group(parameter):
            yield from options_of(parameter.annotation)
        else:
            yield parameter.replace(kind=Parameter.KEYWORD_ONLY)


def call_with_groups(target: Callable[..., Any], values: Mapping[str, Any]) -> Any:
    """Build a command's groups from the values of its options, and call it."""
    arguments = {
        each.name: call_with_groups(each.annotation, values) if _is_group(each) else values[each.name]
        for each in evaluated_signature(target).parameters.values()
    }
    return target(**arguments)
