"""A leaf of a Meshwork mesh: a durable replica of some keys, for small devices.

    import meshwork_leaf

    with meshwork_leaf.open("data", ticket) as leaf:
        leaf.append("readings/{id}/air", {"celsius": 21.5})

Reads and writes work without a network, and a write is on the disk when it returns. "{id}" in a key
stands for the id of the leaf. If the ticket uses "{name}" or a label, keys can use these, too.

Any thread can use a leaf. Syncs, downloads and watches wait for the network. Other threads run
meanwhile, and Ctrl-C ends the wait. The log goes to the logger `meshwork.leaf`. For the level
DEBUG, configure `logging` before the leaf opens.

The end of the `with` block or of the program delivers the waiting data for up to 5 s. An
`UnsentWarning` reports the rest, which is sent after the next start.

A leaf runs in the process that opened it. In a forked process, calls raise `ForkedError`, and
`close` does not affect the leaf. Open a leaf in each worker, in a folder of its own.
"""

from ._keys import Keys
from ._leaf import Leaf, Scope
from ._options import open
from ._reports import Change, Download, Refusal, Status, Upload
from ._watch import Watch
from .errors import (
    ApplyError,
    BlockedError,
    ClosedError,
    DamagedError,
    DeniedError,
    DiskError,
    ForkedError,
    FullError,
    InternalError,
    InUseError,
    InvalidError,
    InvalidKeyError,
    JsonError,
    LeafError,
    NoFileError,
    NoOwnKeysError,
    NotAllowedError,
    NotDownloadedError,
    NotJoinedError,
    NotSyncedError,
    OtherMeshError,
    OversizedError,
    PartialSyncError,
    ProxyError,
    QueueFullError,
    ReadAfterWriteError,
    ReadingsFullError,
    ReadingTooLargeError,
    RefusedError,
    RefusedLogError,
    RefusedUploadError,
    TicketError,
    TooLargeError,
    TooManyKeysError,
    TooManyLogsError,
    TransactionBusyError,
    TransactionEndedError,
    TransactionTooLargeError,
    UnreadableError,
    UnsentWarning,
    UnsupportedError,
    UploadsFullError,
    WrongKeyError,
)

__all__ = [
    "ApplyError",
    "BlockedError",
    "Change",
    "ClosedError",
    "DamagedError",
    "DeniedError",
    "DiskError",
    "Download",
    "ForkedError",
    "FullError",
    "InUseError",
    "InternalError",
    "InvalidError",
    "InvalidKeyError",
    "JsonError",
    "Keys",
    "Leaf",
    "LeafError",
    "NoFileError",
    "NoOwnKeysError",
    "NotAllowedError",
    "NotDownloadedError",
    "NotJoinedError",
    "NotSyncedError",
    "OtherMeshError",
    "OversizedError",
    "PartialSyncError",
    "ProxyError",
    "QueueFullError",
    "ReadAfterWriteError",
    "ReadingTooLargeError",
    "ReadingsFullError",
    "Refusal",
    "RefusedError",
    "RefusedLogError",
    "RefusedUploadError",
    "Scope",
    "Status",
    "TicketError",
    "TooLargeError",
    "TooManyKeysError",
    "TooManyLogsError",
    "TransactionBusyError",
    "TransactionEndedError",
    "TransactionTooLargeError",
    "UnreadableError",
    "UnsentWarning",
    "UnsupportedError",
    "Upload",
    "UploadsFullError",
    "Watch",
    "WrongKeyError",
    "open",
]
