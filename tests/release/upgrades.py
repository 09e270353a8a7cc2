"""The changelog's upgrade steps, for a test's copies of frozen programs."""

READS = {
    "ActonceDurability(history=True, approvals=True)": ["pay"],
    'run(helper, message["text"], session=ConversationSession())': ["pay"],
    "ActonceDurability(approvals=True)": ["add", "checkout"],
    "tools=[pay_everybody], capabilities=[ActonceDurability()": ["pay_everybody"],
    'openai_agents.run(teller, "Pay.")': ["pay_everybody"],
}
"""By the call of an adapter in a frozen program, its tools that have no `@effect`."""


def declare_reads(folder):
    """An adapter refuses a tool that is neither an effect nor named in `reads=`."""
    for file in folder.glob("*.py"):
        source = file.read_text()
        for call, names in READS.items():
            comma = "" if call.endswith("()") else ", "
            source = source.replace(call, f"{call[:-1]}{comma}reads={names})")
        file.write_text(source)


def ask_for_queued(file):
    """A replica refuses the filter `state=open`."""
    file.write_text(file.read_text().replace('for state in ("open", ', 'for state in ("queued", '))
