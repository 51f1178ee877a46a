"""
Snapshots of a thread's state, each derived from its parent. `Snapshots` blocks, and `AsyncSnapshots` is for asyncio.
Each takes a space of either client.
"""

from ._async.snapshots import AsyncSnapshots
from ._conversations import CheckpointRef, Result, Serialized, Snapshot
from ._sync.snapshots import Snapshots

__all__ = ["AsyncSnapshots", "CheckpointRef", "Result", "Serialized", "Snapshot", "Snapshots"]
