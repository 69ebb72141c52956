"""Units that run a language model (``docs/protocol/model-format.md``).

The client converts between text and tokens. The *guest*, the C program in ``guest/``, only samples, hashes
and stops, so a miner never states a text, a count or a finish reason.

The guest writes one *record* for each token: the token, and a running hash of the request and of the best
scores so far. An input may also list *known* tokens. The guest then first writes a *verdict*: how many of
them it would have chosen, and the hash of their records. A check unit ends there. A continuation goes on to
finish the answer, which lets one miner replace another.

A request passes through these files:

1. `chat`, `chatml` and `chat_llama` put a conversation into the model's chat format.
2. `tokeniser` encodes it, with the tables of `vocabulary` and the patterns of `words`.
3. `language_model` validates the options and makes a request, which `formats` encodes.
4. `units` checks a miner's output as it arrives, and bounds its cost with `fuel`.
5. `answer` derives the text and its end from the tokens.

Each model has two programs (`program`). The *guided* one also applies penalties and a grammar (`automaton`).
`build` compiles both guests.

Invariants:

- The guest cannot fail on a request from `LanguageModel.request`, so a reported failure is a lie.
- No input holds a hash of the answer, so a checker must run the model to give the right verdict.
- The text of a message never becomes a control token.

Nothing here does any networking or starts a thread.
"""
