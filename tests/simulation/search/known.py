"""Lists the kinds of findings that a known fault of the runtime causes. With a fix, delete its name here."""

KNOWN = {}
