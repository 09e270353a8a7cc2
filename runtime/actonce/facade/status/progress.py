"""The wording of a catch-up, shared by health warnings and by the command line, which loads no engine. Pure."""

from __future__ import annotations

lazy from actonce.facade.status.results import CatchUpStatus


def progress_text(catch_up: CatchUpStatus) -> str:
    """The progress of a catch-up, for people."""
    rows = f"{catch_up['rows_checked']:,} of at most {catch_up['rows_total']:,} rows"
    return f"copying the archive of {catch_up['peer']}: {rows}, {catch_up['bytes_fetched'] / 1e6:,.0f} MB"
