"""The follower: rebuilds a child from its parent and defends it against a dishonest operator.

A *duty* is a kind of call to the hub, such as a challenge, a proof or an escape. Operators, watchers and
leaving users run the same `Follower` (``service.py``) with different duties. In each step it updates its
replica, derives the calls that are due (``duties.py``), and sends them (``calls.py``, ``escape.py``). It
keeps the money for one challenge in reserve. ``missing.py`` decides about a kept batch that no node supplies,
and ``waits.py`` explains to users what they wait for.
"""
