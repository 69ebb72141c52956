"""All that the steps of one story act on."""

from dataclasses import dataclass, field

from tests.simulation.kernel.processes import Computer, Process
from tests.simulation.kernel.trace import now
from tests.simulation.kernel.world import World
from tests.simulation.services.group import Group
from tests.simulation.services.history import History
from tests.simulation.services.laptop import Laptop, Said
from tests.simulation.services.money import Accounts
from tests.simulation.services.visitors import Visitors


@dataclass
class Stage:
    """The parts, and what the owner knows of the service.

    Attributes
    ----------
    is_native
        Whether it is a native service, and not a sandboxed application.
    is_calm
        Whether no fault has struck yet, so that no command has a reason to fail or to warn.
    may_be_down
        Whether the owner has been left with a stopped, broken or empty service, which `deploy` mends.
    ending
        The lease that the last close or restore has found open, and what that command has said.
    names
        When the owner has made up each row and each version.
    """

    world: World
    group: Group
    laptop: Laptop
    history: History
    visitors: Visitors
    accounts: Accounts
    is_native: bool
    is_calm: bool = True
    may_be_down: bool = False
    ending: tuple[bytes, Said] | None = None
    names: dict[str, float] = field(default_factory=dict)

    async def play(self, *steps) -> Said | None:
        """Play some steps, and return what the last has said if it is a command."""
        said = None
        for step in steps:
            said = await step.play(self)
        return said

    def next_name(self, kind: str) -> str:
        """Return a new name for a row or a version. None is the beginning of another."""
        name = f"{kind}-{len(self.names)}."
        self.names[name] = now()
        return name

    def computer(self, who: str) -> Computer:
        """Return the ``laptop``, or the computer of the host with this role."""
        return self.process(who).computer

    def process(self, who: str) -> Process:
        return (
            self.laptop.process if who == "laptop" else self.group.miners[self.group.number_of(who)].process
        )
