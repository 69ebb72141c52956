"""Alias of `noria.market.requester.units.AssignmentLink`."""

from noria.market.requester.units import AssignmentLink

__all__ = ["AssignmentLink"]
