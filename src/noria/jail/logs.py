"""The worker's name for `noria.work.units.logs`. In a jail, that module's own file takes this one's place."""

from noria.work.units.logs import clip

__all__ = ["clip"]
