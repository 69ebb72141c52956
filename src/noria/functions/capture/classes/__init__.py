"""Captures classes, which the sandbox rebuilds without their class statements.

`by_value` records a class's bases, methods and other attributes, with the recipes of `class_recipes`.
`methods` leaves out those methods that cannot be sent.
"""
