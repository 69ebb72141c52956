"""The part of a workflow's job that runs in the jail. Its modules import only the standard library.

`guest` gets one of the `orders`. It lays the project's `links` and `stand_ins`, runs the steps, if need be in
their `shadows`, and reports their undeclared `changes`.
"""
