"""The founders' side of a public network's file.

One founder writes a draft (`drafting`), which completes the addresses of its seeds. Each founder then reviews
and signs it (`signing`) under the rules of `signing.check_notice`. The founder who completes the majority
stores the file in its node's folder, and the other founders' nodes fetch it from there.
"""
