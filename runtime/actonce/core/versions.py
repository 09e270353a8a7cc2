"""The version from which each feature may be written or sent, in order of version.

During a rolling upgrade, replicas of different releases share one mesh. So a feature that an earlier release would
misread must wait until the mesh version has reached its constant here. Until then it keeps its old behaviour, or calls
`Ledger.require_version`. `runtime/docs/internals/versions.md` says how the mesh version rises.

The versions that concern the format of entries alone are in `actonce_crdt/versions/numbers.py`.
"""

from typing import Final

# Version 2, release 0.2.0

ARCHIVE_VERSION: Final = 2
"""The first mesh version that has an archive."""
BLOBS_VERSION: Final = 2
"""The mesh version from which entries may refer to blobs."""
CONVERSATIONS_VERSION: Final = 2
"""The first mesh version with conversations. Release 0.1.0 would run all turns at once."""
RESEND_VERSION: Final = 2
"""Release 0.1.0 would give a resend to the kind's handler."""
STREAM_VERSION: Final = 2
"""The first mesh version in which a task's events can be read through another replica."""
TOKENS_VERSION: Final = 2
"""The first mesh version with scoped tokens."""
TRACE_VERSION: Final = 2
"""Below this mesh version, the trace context of a submission is not stored."""
WAITS_VERSION: Final = 2
"""The first mesh version with durable waits and signals."""

# Version 3, release 0.3.0

BUNDLE_VERSION: Final = 3
"""A peer that speaks this version reads a `StreamBundle`, whatever the mesh version is."""
COPIES_VERSION: Final = 3
"""A peer that speaks this version knows the reports on complete copies, whatever the mesh version is."""
DELAYED_VERSION: Final = 3
"""From this mesh version on, delayed tasks move to the archive too. Release 0.2.0 would hold them in RAM uncounted."""
POLICY_VERSION: Final = 3
"""The first mesh version with interrupts, taken messages, failure hooks and concurrency limits."""
SCHEDULES_VERSION: Final = 3
"""The first mesh version with schedules made at run time. Release 0.2.0 would not start or withdraw their tasks."""

# Version 4, release 0.4.0

CELLS_VERSION: Final = 4
"""The first mesh version in which a mesh can be a cell."""
CHAT_SCOPE_VERSION: Final = 4
"""The first mesh version in which a token may have the scope `chat`."""
EFFECTS_VERSION: Final = 4
"""Release 0.3.0 cannot read a failure that lists effects."""
GATHERS_VERSION: Final = 4
"""The first mesh version in which replicas tell each other what their handlers gather."""
LOCAL_TIME_VERSION: Final = 4
"""Earlier releases read EST as a fixed offset and ignore the zone of a period, so they would fire at other times."""
MESSAGE_KEYS_VERSION: Final = 4
"""Below this mesh version a turn has the key of its run, by which release 0.3.0 looks for it."""
PASSING_VERSION: Final = 4
"""The first mesh version in which a reminder passes a turn. An older replica would choose another head."""
RECORDS_VERSION: Final = 4
"""From this mesh version on, no replica needs `bound` notes."""
REVOCATIONS_VERSION: Final = 4
"""Release 0.3.0 ignores revocations, and refuses a token that lists any."""

# Version 5, release 0.5.0

CHANGES_VERSION: Final = 5
"""From this mesh version on, no replica needs the rows of `features/changes/version_4.py`."""
DIVISION_VERSION: Final = 5
"""From this mesh version on, a split may divide the quotas between the cells."""
ERRANDS_VERSION: Final = 5
"""A source of release 0.4.0 would overtake the stored messages, and its erasures would leave the copies."""
LENGTHS_VERSION: Final = 5
"""The mesh version from which a list's length is recorded as one read."""
PACKED_VERSION: Final = 5
"""From this mesh version on, every replica can compute a packed digest."""
PIECES_VERSION: Final = 5
"""The mesh version from which a reference may have pieces."""
SIGNING_VERSION: Final = 5
"""From this mesh version on, a cell writes no layout without a signature."""
UNHEARD_VERSION: Final = 5
"""From this mesh version on, a note marks a chat turn whose client left before it got an answer."""
USERS_VERSION: Final = 5
"""The first mesh version with user tokens. Release 0.4.0 refuses them, and lets any caller use a user's keys."""
VOID_VERSION: Final = 5
"""Below this mesh version no question is asked again, since an earlier release would deliver the void answer."""

# Version 6, release 0.7.0

INTRODUCTIONS_VERSION: Final = 6
"""A peer that speaks this version knows the messages by which replicas introduce each other."""
SUCCESSION_VERSION: Final = 6
"""An earlier release would neither pass on the right to create a quota's permits, nor give it back."""
TOOL_CALLS_VERSION: Final = 6
"""From this mesh version on, a chat turn records its tool calls as notes."""

# Version 7, release 0.9.0

ATTRIBUTES_VERSION: Final = 7
"""The first mesh version with attributes. An earlier replica would keep them on its disk after an erasure."""
CALLS_VERSION: Final = 7
"""The first mesh version with calls. A replica of an earlier release would never wake a task for one."""
LONG_LISTS_VERSION: Final = 7
"""From this mesh version on, every replica can compute the digests of `features/replay/long_lists.py`."""
QUIET_VERSION: Final = 7
"""A peer that speaks this version reads a `QuietAppend`, whatever the mesh version is."""
