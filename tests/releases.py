"""The versions of peers with this release and with others, and what a user is told about them."""

from noria.primitives.releases import own_version

OLD, OWN, NEW = "0.8.0.dev0", own_version(), "99.0.1"
OLD_AGENT, OWN_AGENT, NEW_AGENT = (f"noria/v{each}/linux" for each in (OLD, OWN, NEW))
RELEASE = ".".join(OWN.split(".")[:2])
UPDATE_THERE = f"runs Noria 0.8, and this machine {RELEASE}: update Noria there, and restart it"
UPDATE_HERE = f"runs Noria 99.0, and this machine {RELEASE}: update Noria here"
