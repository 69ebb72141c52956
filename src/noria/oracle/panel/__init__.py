"""A reporter's work as a member of the oracle's panel: rounds, signatures, records and duties.

A *reporter* is a miner with a *seat*, its bonded entry in the draw. The drawn reporters are the *members* of
the panel. A *round* is one question at one time: a feed's reading, or a try of a request. In it, each member
signs a *statement*, which is its observation with any text. A *collector* is a member that gathers a quorum
of statements and posts the report. ``docs/protocol/oracle-fetching.md`` specifies a round.

- `reporter` joins the parts, and `follower` gives them the hub's state at each new head.
- `seat` enlists the miner and funds its `signer`. `duties` makes the calls that one reporter must make for
  all, such as the draw.
- `schedule` says which rounds are open, and `rounds` runs them. `witness` reads the source, stores the record
  in `records`, and signs through `guard`.
- `links` sends the `messages` to other members, whose `reporter.PanelServer` puts statements into the
  `inbox`.
- `rounds` also orders the collectors and selects the observations. `posting` sends the report if `refunds`
  says that the gas is repaid.
- `view` asks the members on behalf of the RPC, and `problems` collects the failures for the status.

A reporter never signs two values for one question and time, which would cost its bond. So each signature is
on the disk before it is used, and only the miner's registered node signs. No peer's request makes it fetch or
sign. Members earn only for the observations that a report counts, so collectors prefer those who have earned
least, and a statement stays private while the first collector has time to post.

Everything runs on the node's event loop. While it runs, the guard and the records are used from threads.
"""
