"""A client for Skein, the replicated store for fleets of agents. Start with `connect` or `connect_async`."""

from .asynchronous import (
    AsyncBudget,
    AsyncClient,
    AsyncConflicts,
    AsyncMemory,
    AsyncSpace,
    AsyncTask,
    AsyncTasks,
    connect_async,
)
from .client import Budget, Client, Conflicts, Entry, Event, Operation, Space, WriteResult, connect
from .http import SkeinError, Stop, Stopped
from .memory import AddedMemory, Memory, MemoryRecord
from .queries import CountResult, Index, QueryResult, Row, Where
from .tasks import Later, RejectedError, Task, Tasks, Unknown

__all__ = [
    "AddedMemory",
    "AsyncBudget",
    "AsyncClient",
    "AsyncConflicts",
    "AsyncMemory",
    "AsyncSpace",
    "AsyncTask",
    "AsyncTasks",
    "Budget",
    "Client",
    "Conflicts",
    "CountResult",
    "Entry",
    "Event",
    "Index",
    "Later",
    "Memory",
    "MemoryRecord",
    "Operation",
    "QueryResult",
    "RejectedError",
    "Row",
    "SkeinError",
    "Space",
    "Stop",
    "Stopped",
    "Task",
    "Tasks",
    "Unknown",
    "Where",
    "WriteResult",
    "connect",
    "connect_async",
]
