"""Makes another party's text safe for terminals and logs."""


def mask_unprintable(text: str) -> str:
    """Replace each character that cannot be printed, including line breaks, with a question mark."""
    return "".join(character if character.isprintable() else "?" for character in text)
