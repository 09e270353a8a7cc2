"""Replicated data types for the replicas of one agent: stamps, entries, joins, the tie-break and the document.

The package is pure. It reads no clock, draws no random numbers and does no I/O: time and ids are arguments. See
README.md.
"""

from .blobs import BLOB_DIGEST_BYTES, BlobRef, blob_refs, parse_ref, same_value, value_size
from .chains import Entry
from .compaction import Rules, is_forgotten, rewrite
from .control.entries import Shut, Switch
from .control.state import AGENT, ControlState, kind_target, replica_target
from .corrections import corrections, losing_writes
from .cursor import Cursor
from .document import Change, Document
from .effect import EffectState, is_settled
from .entries import (
    ENTRY_BYTES_MAX,
    Cancel,
    Claim,
    ControlRecord,
    Done,
    Doubt,
    EffectRecord,
    Grant,
    Intent,
    Mark,
    MemoryRecord,
    Passed,
    QuotaRecord,
    Receipt,
    Record,
    Release,
    Reopen,
    Roster,
    Step,
    Task,
    TaskRecord,
    Try,
    Unknown,
    decode,
    encode,
)
from .errors import (
    CrdtError,
    DocumentPoisoned,
    EntryInvalid,
    EntryTooLarge,
    StateVectorInvalid,
    UpdateGap,
    UpdateInvalid,
    UpdateSkips,
    ValueInvalid,
)
from .extensions import Extension, Header, read_header
from .fields import (
    AFTER_MAX,
    AUTHORS_MAX,
    COUNT_MAX,
    MODES,
    NAME_BYTES_MAX,
    PRIORITY_MAX,
    REASON_CHARS_MAX,
    VOTERS_MAX,
    name_is_valid,
)
from .horizon.entries import Cut, Floor
from .horizon.state import Unfinished, is_kept, next_floor
from .indexes import EntryId
from .memory.clears import ClearState, clear_key, cleared_name
from .memory.entries import Cell, Clear, Lost, Tally, Void, Written
from .memory.state import SHAPES, CellState, TallyState, parse_place, place
from .quota.entries import Cool, Gift, Lapse, Share
from .quota.state import NOBODY, TAKEN, QuotaState
from .rank import order, rank
from .roster import RosterState
from .stamps import HybridClock, stamp_wall_s
from .state import State, fold_task
from .step import NO_BASE, ClaimId, lineage, step_key
from .task import TaskState, claim_order
from .text_updates import CLIENTS_MAX as TEXT_CLIENTS_MAX
from .text_updates import TextDelta
from .texts import PARTS_MAX as TEXT_PARTS_MAX
from .texts import TextDocument, Version, merge_text_updates
from .updates import (
    EMPTY_UPDATE,
    Delta,
    Limits,
    encode_state_vector,
    parse_state_vector,
    parse_update,
)
from .values import VALUE_DEPTH_MAX, Json, pack_value, unpack_value
from .versions.entries import FIRST_VERSION, VERSION, VERSION_KEY, MeshVersion, Upgrade

__all__ = [
    "AFTER_MAX",
    "AGENT",
    "AUTHORS_MAX",
    "BLOB_DIGEST_BYTES",
    "COUNT_MAX",
    "EMPTY_UPDATE",
    "ENTRY_BYTES_MAX",
    "FIRST_VERSION",
    "MODES",
    "NAME_BYTES_MAX",
    "NOBODY",
    "NO_BASE",
    "PRIORITY_MAX",
    "REASON_CHARS_MAX",
    "SHAPES",
    "TAKEN",
    "TEXT_CLIENTS_MAX",
    "TEXT_PARTS_MAX",
    "VALUE_DEPTH_MAX",
    "VERSION",
    "VERSION_KEY",
    "VOTERS_MAX",
    "BlobRef",
    "Cancel",
    "Cell",
    "CellState",
    "Change",
    "Claim",
    "ClaimId",
    "Clear",
    "ClearState",
    "ControlRecord",
    "ControlState",
    "Cool",
    "CrdtError",
    "Cursor",
    "Cut",
    "Delta",
    "Document",
    "DocumentPoisoned",
    "Done",
    "Doubt",
    "EffectRecord",
    "EffectState",
    "Entry",
    "EntryId",
    "EntryInvalid",
    "EntryTooLarge",
    "Extension",
    "Floor",
    "Gift",
    "Grant",
    "Header",
    "HybridClock",
    "Intent",
    "Json",
    "Lapse",
    "Limits",
    "Lost",
    "Mark",
    "MemoryRecord",
    "MeshVersion",
    "Passed",
    "QuotaRecord",
    "QuotaState",
    "Receipt",
    "Record",
    "Release",
    "Reopen",
    "Roster",
    "RosterState",
    "Rules",
    "Share",
    "Shut",
    "State",
    "StateVectorInvalid",
    "Step",
    "Switch",
    "Tally",
    "TallyState",
    "Task",
    "TaskRecord",
    "TaskState",
    "TextDelta",
    "TextDocument",
    "Try",
    "Unfinished",
    "Unknown",
    "UpdateGap",
    "UpdateInvalid",
    "UpdateSkips",
    "Upgrade",
    "ValueInvalid",
    "Version",
    "Void",
    "Written",
    "blob_refs",
    "claim_order",
    "clear_key",
    "cleared_name",
    "corrections",
    "decode",
    "encode",
    "encode_state_vector",
    "fold_task",
    "is_forgotten",
    "is_kept",
    "is_settled",
    "kind_target",
    "lineage",
    "losing_writes",
    "merge_text_updates",
    "name_is_valid",
    "next_floor",
    "order",
    "pack_value",
    "parse_place",
    "parse_ref",
    "parse_state_vector",
    "parse_update",
    "place",
    "rank",
    "read_header",
    "replica_target",
    "rewrite",
    "same_value",
    "stamp_wall_s",
    "step_key",
    "unpack_value",
    "value_size",
]
