"""Brings what an earlier release has stored on this replica's disk to the present format.

A journal is migrated once, as it is opened, so the rest of `storage` works with one format.

    formats.py            the formats of journals and backups, and what each of them lacks
    journal.py            the migration of a journal, in one transaction
    archive_indexes.py    the two indexes that an old archive lacks

Only local data is migrated. A replicated entry keeps its bytes, because they break ties, and because a replica that
returns late can bring more of them. `features/legacy` reads those.
"""
