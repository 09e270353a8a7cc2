"""Lists the kinds of findings that a known fault of the runtime causes. With a fix, delete its name here."""

KNOWN = {"reused invoice number": "an operator's retry keeps a number that another turn has taken since"}
