"""``noria oracle``: the commands that bring external data to contracts.

A *source* names the pages to fetch, and how they give a value. A *panel* of *reporters* fetches it, either
once for a request, or regularly for a *feed*, which is a contract with a number's history. `noria.oracle`
does the work, and this folder has its options and its output.

- `new` writes a source, and `publish` stores it on the chain.
- `ask` sends one request, and `request` says why one waits. `verify` checks or explains an answer.
- `feed` opens a feed with the terms in `feed_options`. `listing` lists the feeds, `money` funds them, and
  `mirror` copies one to a child chain.
- For a firm's own API, `serve` signs a feed's values, and `gateway` serves a function as a paid source.

A command reads its source with `loading`, and tries it on this machine with `trial` or `gateway_trial`, using
the options in `source_options`. `consent` prints the trial's warnings, and decides whether the command
continues. `account` connects the paying account, and `descriptions` holds shared texts.

Invariants:

- A warning that stops a command needs its own ``--accept``, or ``--force``.
- A published source is public for ever, so a user on a terminal is asked again before it reveals a secret.
- The defaults in `feed_options` are part of a feed's address, and must never change.

`COMMANDS` below lets the group list its commands without importing them. Each runs in the main thread.
"""

from typing import Final

import typer

from noria.cli.shared.lazy_commands import Lazy, lazy_group

COMMANDS: Final = {
    "list": Lazy(
        "oracle.listing:list_feeds", "List the feeds: value, age, signers, money, and who could falsify them."
    ),
    "feed": Lazy("oracle.feed:feed", "Open a feed and print its address. Nobody can change it afterwards."),
    "post": Lazy("oracle.feed:post", "Sign and report the next value of your own feed."),
    "serve": Lazy(
        "oracle.serve:serve", "Read your own API, sign its values and post the reports that are due."
    ),
    "gateway": Lazy(
        "oracle.gateway:gateway",
        "Serve a function that uses your own API as a paid source, and print the source's name.",
    ),
    "fund": Lazy(
        "oracle.money:fund",
        "Add money to a feed, or credit to a contract that sends requests. You cannot take it back.",
    ),
    "claim": Lazy(
        "oracle.money:claim", "Withdraw your credit: refunds, your sources' fees and a reporter's earnings."
    ),
    "ask": Lazy("oracle.ask:ask", "Ask the panel once. The source and the arguments become public."),
    "request": Lazy(
        "oracle.request:request", "Say where a request, a message or a token transfer is, and why it waits."
    ),
    "verify": Lazy(
        "oracle.verify:verify",
        "Check an answer or a feed's round: its signatures, and a new run of each reporter's record.",
    ),
    "explain": Lazy(
        "oracle.verify:explain",
        "Show what each reporter saw, and why a request has no answer or a feed no report.",
    ),
    "new": Lazy("oracle.new:new", "Show a page's values, ask which one to use, and write a source."),
    "try": Lazy(
        "oracle.new:try_source", "Show what reporters would answer, without a node and free of charge."
    ),
    "publish": Lazy(
        "oracle.publish:publish", "Store a source on chain, and print the name by which contracts ask for it."
    ),
    "mirror": Lazy(
        "oracle.mirror:mirror",
        "Deploy a feed's mirror on a child chain, print its address, and keep it current.",
    ),
}
app = typer.Typer(
    cls=lazy_group(COMMANDS),
    help="Bring prices and other data from websites to contracts.",
    no_args_is_help=True,
)
