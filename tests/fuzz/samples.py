"""One valid instance of every wire message and entry type. `test_fuzz.py` fails if a type has none."""

from tests.crdt.example_entries import EXAMPLES
from tests.release import wire_samples as recorded

from actonce.mesh.wire import archive_messages, blob_messages, messages
from actonce.mesh.wire.bootstrap_messages import Candidacy, Proposal
from actonce_crdt import BLOB_DIGEST_BYTES
from actonce_crdt.packing import pack

DIGEST = bytes(BLOB_DIGEST_BYTES)
MESSAGES = (
    *recorded.MESSAGES,
    *recorded.STREAM_MESSAGES,
    recorded.TIE_READINESS,
    Candidacy(2, 3, 1, True, False, 4, Proposal(5, 4, (("a", "j"), ("b", "k")))),
    messages.Stalled("chat/open", 1, 2_000, True),
    archive_messages.ArchiveNews(1, 2, 3),
    archive_messages.ListChanges(1, 0, 10),
    archive_messages.Changes(1, pack([[1, "techo/k", bytes(8)]]), True, 1, True, True),
    archive_messages.FetchRows(1, ("techo/k",), 1000),
    archive_messages.ArchiveRows(1, pack([["techo/k", pack([0])]]), 1, 0),
    blob_messages.BlobOffer(DIGEST, 4),
    blob_messages.BlobKept(DIGEST, True),
    blob_messages.BlobRequest(DIGEST, 0, 4),
    blob_messages.BlobPart(DIGEST, 4, 0, b"data"),
    blob_messages.BlobAbsent(DIGEST, 0),
    blob_messages.BlobSuspect(DIGEST),
    *recorded.COPY_MESSAGES,
    *recorded.KEEP_MESSAGES,
    messages.QuietAppend(b"append"),
    recorded.SHORT_BEAT,
    *recorded.INTRODUCTIONS,
    recorded.DECLARATIONS,
)
ENTRIES = (*(record for record, _ in EXAMPLES), *recorded.ENTRIES)
