"""A client for Skein, the replicated store for fleets of agents. Start with `connect` or `connect_async`."""

from . import types
from ._async.access import (
    AsyncClaimReceipt,
    AsyncCounterReceipt,
    AsyncReceipt,
    AsyncReservationReceipt,
    AsyncTransactionReceipt,
    AsyncUndoReceipt,
)
from ._async.client import AsyncClient
from ._async.conflicts import AsyncConflicts
from ._async.entries import AsyncTransaction
from ._async.handles import (
    AsyncBudgetHandle,
    AsyncClaimHandle,
    AsyncCounterHandle,
    AsyncDocHandle,
    AsyncFlagHandle,
    AsyncListHandle,
    AsyncLogHandle,
    AsyncRecordHandle,
    AsyncRegisterHandle,
    AsyncSetHandle,
    AsyncTextHandle,
)
from ._async.memory import AsyncMemory
from ._async.presence import AsyncPresence
from ._async.records import AsyncLiveEvent, AsyncLiveRow, AsyncQueryPage, AsyncRecordRead, AsyncRow
from ._async.space import AsyncSpace
from ._async.tasks import AsyncTask, AsyncTasks
from ._async.watches import AsyncWatch
from ._attempts import Later, RejectedError, Unknown
from ._connect import connect, connect_async
from ._core import ClientEvent
from ._definition import SchemaWarning, SpaceDefinition, define_space
from ._errors import (
    BudgetExceededError,
    ClaimHeldError,
    ClosedError,
    ConflictClosedError,
    ConstraintViolationError,
    EntryHeldError,
    ForbiddenError,
    InvalidArgumentError,
    NotFoundError,
    OutcomeUnknownError,
    ReplicationTimeoutError,
    SchemaViolationError,
    SkeinError,
    StaleFenceError,
    TooLargeError,
    TypeMismatchError,
    UnauthenticatedError,
    UnavailableError,
    VersionMismatchError,
)
from ._fields import REMOVE
from ._leases import Hold
from ._protocol.calls import Stop
from ._results import Read
from ._scope import WriteSettings
from ._sync.access import ClaimReceipt, CounterReceipt, Receipt, ReservationReceipt, TransactionReceipt, UndoReceipt
from ._sync.client import Client
from ._sync.conflicts import Conflicts
from ._sync.entries import Transaction
from ._sync.handles import (
    BudgetHandle,
    ClaimHandle,
    CounterHandle,
    DocHandle,
    FlagHandle,
    ListHandle,
    LogHandle,
    RecordHandle,
    RegisterHandle,
    SetHandle,
    TextHandle,
)
from ._sync.memory import Memory
from ._sync.presence import Presence
from ._sync.records import LiveEvent, LiveRow, QueryPage, RecordRead, Row
from ._sync.space import Space, Where
from ._sync.tasks import Task, Tasks
from ._sync.watches import Watch

__all__ = [
    "AsyncBudgetHandle",
    "AsyncClaimHandle",
    "AsyncClaimReceipt",
    "AsyncClient",
    "AsyncConflicts",
    "AsyncCounterHandle",
    "AsyncCounterReceipt",
    "AsyncDocHandle",
    "AsyncFlagHandle",
    "AsyncListHandle",
    "AsyncLiveEvent",
    "AsyncLiveRow",
    "AsyncLogHandle",
    "AsyncMemory",
    "AsyncPresence",
    "AsyncQueryPage",
    "AsyncReceipt",
    "AsyncRecordHandle",
    "AsyncRecordRead",
    "AsyncRegisterHandle",
    "AsyncReservationReceipt",
    "AsyncRow",
    "AsyncSetHandle",
    "AsyncSpace",
    "AsyncTask",
    "AsyncTasks",
    "AsyncTextHandle",
    "AsyncTransaction",
    "AsyncTransactionReceipt",
    "AsyncUndoReceipt",
    "AsyncWatch",
    "BudgetExceededError",
    "BudgetHandle",
    "ClaimHandle",
    "ClaimHeldError",
    "ClaimReceipt",
    "Client",
    "ClientEvent",
    "ClosedError",
    "ConflictClosedError",
    "Conflicts",
    "ConstraintViolationError",
    "CounterHandle",
    "CounterReceipt",
    "DocHandle",
    "EntryHeldError",
    "FlagHandle",
    "ForbiddenError",
    "Hold",
    "InvalidArgumentError",
    "Later",
    "ListHandle",
    "LiveEvent",
    "LiveRow",
    "LogHandle",
    "Memory",
    "NotFoundError",
    "OutcomeUnknownError",
    "Presence",
    "QueryPage",
    "REMOVE",
    "Read",
    "Receipt",
    "RecordHandle",
    "RecordRead",
    "RegisterHandle",
    "RejectedError",
    "ReplicationTimeoutError",
    "ReservationReceipt",
    "Row",
    "SchemaViolationError",
    "SchemaWarning",
    "SetHandle",
    "SkeinError",
    "Space",
    "SpaceDefinition",
    "StaleFenceError",
    "Stop",
    "Task",
    "Tasks",
    "TextHandle",
    "TooLargeError",
    "Transaction",
    "TransactionReceipt",
    "TypeMismatchError",
    "UnauthenticatedError",
    "UnavailableError",
    "UndoReceipt",
    "Unknown",
    "VersionMismatchError",
    "Watch",
    "Where",
    "WriteSettings",
    "connect",
    "connect_async",
    "define_space",
    "types",
]
