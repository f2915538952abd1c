"""The exceptions of a leaf. `kind` is the result of `meshwork_error_kind()` in C."""


class LeafError(Exception):
    """A call has failed. The message has the reason, and a possible solution."""

    kind = 1


class InvalidError(LeafError, ValueError):
    """The call is invalid, and fails again with the same arguments."""

    kind = 2


class FullError(LeafError):
    """The write was refused, because too much waits for a member. Write again after a sync."""


class PartialSyncError(LeafError):
    """The leaf has synced, apart from the data that the message names."""


class ForkedError(LeafError):
    """The leaf belongs to the parent process."""

    kind = 3


class InternalError(LeafError):
    """A fault in Meshwork itself."""

    kind = 4


class TicketError(InvalidError):
    """The text is not a whole ticket for a leaf."""

    kind = 10


class OtherMeshError(LeafError):
    """The folder belongs to another mesh than the ticket."""

    kind = 11


class NotJoinedError(LeafError):
    """The folder has no leaf, and needs a ticket."""

    kind = 12


class InUseError(LeafError):
    """Another leaf has the folder open."""

    kind = 13


class UnreadableError(LeafError):
    """The folder is from a later release, or has lost its identity."""

    kind = 14


class WrongKeyError(LeafError):
    """The encryption key is missing or wrong."""

    kind = 15


class DiskError(LeafError, OSError):
    """The disk or the operating system has failed."""

    kind = 16


class ProxyError(InvalidError):
    """The address of the proxy is malformed."""

    kind = 17


class InvalidKeyError(InvalidError):
    """The name does not have the form "namespace/name"."""

    kind = 18


class NotAllowedError(LeafError):
    """The grants of the leaf do not cover the key."""

    kind = 19


class NoOwnKeysError(LeafError):
    """No grant for writing contains "{id}" or "{name}"."""

    kind = 20


class QueueFullError(FullError):
    """Waiting and refused changes have reached `queue_bytes`."""

    kind = 21


class TooLargeError(InvalidError):
    """The change has more than 256 KiB."""

    kind = 22


class UnsupportedError(InvalidError):
    """The change has no operation, or sets a deadline."""

    kind = 23


class ApplyError(LeafError):
    """The operation does not fit the value, which may have another kind."""

    kind = 24


class JsonError(LeafError, ValueError):
    """The value is not the expected JSON."""

    kind = 25


class NotSyncedError(LeafError, TimeoutError):
    """The sync has timed out. The leaf keeps its changes, and keeps trying."""

    kind = 26


class DeniedError(LeafError):
    """The members do not serve this leaf, for example because it was revoked."""

    kind = 27


class RefusedError(PartialSyncError):
    """Changes were refused. `Leaf.refused` lists them until they are dismissed."""

    kind = 28


class OversizedError(PartialSyncError):
    """A key is not up to date, because the leaf lacks more than 1 MiB of it."""

    kind = 29


class DamagedError(PartialSyncError):
    """The store was damaged, and may have lost changes. One sync reports this."""

    kind = 30


class ClosedError(LeafError):
    """The leaf was closed."""

    kind = 31


class ReadingsFullError(FullError):
    """Waiting readings have reached `readings_bytes`."""

    kind = 32


class RefusedLogError(PartialSyncError):
    """The members refuse a log. Its readings wait until they are moved or discarded."""

    kind = 33


class ReadingTooLargeError(TooLargeError):
    """The reading has more than 64 KiB."""

    kind = 34


class TooManyLogsError(LeafError):
    """64 other logs have waiting readings."""

    kind = 35


class TooManyKeysError(LeafError):
    """The leaf has 200,000 keys."""

    kind = 36


class NoFileError(LeafError):
    """The mesh has no file under the key."""

    kind = 37


class NotDownloadedError(LeafError):
    """The download has stalled. The next call continues it."""

    kind = 38


class TransactionTooLargeError(TooLargeError):
    """The transaction has more than 255 changes, or more than 1 MiB."""

    kind = 39


class ReadAfterWriteError(LeafError):
    """The transaction reads a key that it has written."""

    kind = 40


class TransactionEndedError(LeafError):
    """The scope belongs to a transaction that has ended."""

    kind = 41


class TransactionBusyError(LeafError):
    """Another transaction has not ended within 30 s."""

    kind = 42


class BlockedError(PartialSyncError):
    """Changes wait for a quota. They arrive by themselves when there is room."""

    kind = 43


class UploadsFullError(FullError):
    """The disk or `uploads_bytes` leaves no room for a copy of the file."""

    kind = 44


class RefusedUploadError(PartialSyncError):
    """The mesh refuses an upload. The file waits until the mesh accepts it, or it is cancelled."""

    kind = 45


class UnsentWarning(RuntimeWarning):
    """A leaf was closed with data that no member has. The message counts it, and has the reason."""
