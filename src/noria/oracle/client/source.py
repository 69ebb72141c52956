"""`Source`: define and try an oracle source in Python."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing
from decimal import Decimal
from os import PathLike
from pathlib import Path
from typing import Any, Self

from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.sources.code import function_code
from noria.oracle.sources.document import DEFAULT_DECIMALS, InvalidSource
from noria.oracle.sources.doubts import Concern
from noria.oracle.sources.file import read_source, write_source
from noria.oracle.sources.trial import run_trial
from noria.oracle.sources.typed import authored_source
from noria.oracle.sources.urls import encode_arguments
from noria.primitives.concurrency.loop_thread import LoopThread
from noria.primitives.voice import warn
from noria.work.runtimes import ensure_installed


class SourceWarning(UserWarning):
    """A source gives a value, but probably not the intended one."""


class Source:
    """Pages that reporters fetch, and the paths or the function that turn them into a value.

    ::

        price = Source("https://api.firm.example/{pair}", path="$.last", title="Ether in US dollars")
        price.try_here(pair="ETH-USD")
        price.save("price.json")

    Parameters
    ----------
    urls
        One to five URLs. ``{name}`` in the path or the query stands for an argument.
    path
        The value's place in the JSON of every page, or one path for each page.
    function
        Used instead of paths, and called in the sandbox as ``function(pages, **arguments)``. Its code becomes
        public, with the helpers and constants that it uses.
    returns, decimals
        ``"number"``, which has 8 decimals by default, ``"text"``, or an exact type such as ``"int256"``,
        ``"bool[]"`` or ``["bool", "string"]``. Use an exact type for ids, counts and states, because
        reporters' numbers may differ a little, and two pages give their mean.
    title, need, headers, body, fuel, owner, fee
        The fields of the document (``docs/guide/oracle-sources.md``). Every page gets the
        headers and the body. Only ``noria oracle serve`` and ``try --private`` send a body.
    accept
        The kinds of warnings that `try_here` leaves out, as for ``--accept``: for example ``["stale"]``.

    Raises
    ------
    InvalidSource
        If the parameters do not describe a source.
    """

    def __init__(
        self,
        *urls: str,
        path: str | Sequence[str] | None = None,
        function: Callable[..., object] | None = None,
        returns: str | Sequence[str] = "number",
        decimals: int | None = None,
        title: str | None = None,
        need: int | None = None,
        headers: Mapping[str, str] | None = None,
        body: str | Mapping[str, object] | None = None,
        fuel: int | None = None,
        owner: str | None = None,
        fee: str | None = None,
        accept: Collection[str] = (),
    ) -> None:
        self._accepted = _concerns(accept)
        if (path is None) == (function is None):
            raise InvalidSource('a source needs either a path or a function: pass one, such as path="$.last"')
        paths = [path] * len(urls) if path is None or isinstance(path, str) else path
        if len(paths) != len(urls):
            raise InvalidSource("the numbers of paths and URLs differ: pass one path, or one for each URL")
        name, code = (None, "") if function is None else function_code(function)
        sent = dict(headers) if headers else None
        fields = _given(
            title=title or name or "Untitled",
            returns=returns,
            decimals=DEFAULT_DECIMALS if decimals is None and returns == "number" else decimals,
            get=[
                _given(url=url, path=one, headers=sent, body=body)
                for url, one in zip(urls, paths, strict=True)
            ],
        )
        optional = _given(need=need, function=name, fuel=fuel, owner=owner, fee=fee)
        self.document = authored_source(fields | optional, code)

    @classmethod
    def load(cls, file: str | PathLike[str], *, accept: Collection[str] = ()) -> Self:
        """Read a source's file. Its function never runs outside the sandbox."""
        source = cls.__new__(cls)
        source._accepted = _concerns(accept)
        source.document = read_source(Path(file))
        return source

    def save(self, file: str | PathLike[str]) -> None:
        """Write the file for the ``noria oracle`` commands, and the function's code beside it."""
        write_source(self.document, Path(file))

    @property
    def name(self) -> str:
        """The hash that contracts pass to ``ask``, in hexadecimal."""
        return f"0x{self.document.name.hex()}"

    def try_here(self, /, **arguments: object) -> Any:
        """Fetch the pages on this machine, and return what reporters would answer.

        A number is a `Decimal`. A text is a `str`, or `bytes` if it is not UTF-8. An exact type gives an
        `int`, `bool`, `str`, `bytes`, `list` or `tuple`. Each likely mistake causes a `SourceWarning`.

        Raises
        ------
        InvalidSource, InvalidArguments, SourceFailed
            If reporters would refuse the source or the arguments, or would get no value.
        """
        args = encode_arguments({name: str(value) for name, value in arguments.items()})
        if self.document.function is not None:
            ensure_installed()
        with closing(LoopThread()) as thread:
            trial = thread.run(lambda: run_trial(self.document, args, FetchSettings.from_environment()))
        for warning in trial.warnings:
            if warning.concern not in self._accepted:
                consent = f'{warning.concern.condition}: accept=["{warning.concern}"]'
                warn(f"{warning} ({consent})", SourceWarning, blames_caller=True)
        if trial.reading.number is not None:
            return Decimal(self.document.show(trial.reading.number).replace(",", ""))
        text = trial.reading.text or b""
        if (result := self.document.result_type) is not None:
            value = result.decode(text)
            return text if value is None else value
        try:
            return text.decode()
        except UnicodeError:
            return text

    def __repr__(self) -> str:
        return f"<Source {self.document.title!r} {self.name}>"


def _concerns(names: Collection[str]) -> set[Concern]:
    try:
        return set(map(Concern, [names] if isinstance(names, str) else names))
    except ValueError as error:
        raise InvalidSource(f"accept must list some of {', '.join(Concern)}, not {names!r}") from error


def _given(**fields: object) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}
