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
    "Entry",
    "Event",
    "Later",
    "Memory",
    "MemoryRecord",
    "Operation",
    "RejectedError",
    "SkeinError",
    "Space",
    "Stop",
    "Stopped",
    "Task",
    "Tasks",
    "Unknown",
    "WriteResult",
    "connect",
    "connect_async",
]
