"""
An append-only log, such as a conversation. `Log` and `logs` block, and `AsyncLog` and `logs_async` are for asyncio.
Each takes a space of either client.
"""

from ._async.log import AsyncLog
from ._async.log import logs as logs_async
from ._conversations import LogBatch
from ._sync.log import Log, logs

__all__ = ["AsyncLog", "Log", "LogBatch", "logs", "logs_async"]
