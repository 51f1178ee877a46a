"""
LangGraph's store, backed by the memory that all agents share. An item is a keyed memory whose subject is the namespace,
so a search also finds facts from agents that do not use LangGraph. A put that follows a read of the item is merged with
what others have written since.
"""

from __future__ import annotations

import asyncio
from collections.abc import Hashable, Iterable
from threading import current_thread
from typing import TYPE_CHECKING
from weakref import ref

from langchain_core.runnables.config import var_child_runnable_config
from langgraph.store.base import BaseStore, Op, Result

from ._async.langgraph_store import AsyncItems
from ._remembered_reads import SOLE_READER, Reader, RememberedReads, Task
from ._sync.langgraph_store import Items

if TYPE_CHECKING:
    from . import AsyncSpace, Space


class SkeinStore(BaseStore):
    """Serves blocking and asynchronous calls, with a space of either client."""

    def __init__(self, space: Space | AsyncSpace) -> None:
        # A `put` may follow an `aget`, and the other way round.
        reads = RememberedReads()
        self._blocking = Items(space, reads)
        self._async = AsyncItems(space, reads)

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        """Reads see the state before the batch. Writes are applied atomically, and an item's last write wins."""
        return self._blocking.batch(ops, _current_reader())

    async def abatch(self, ops: Iterable[Op]) -> list[Result]:
        return await self._async.batch(ops, _current_reader())


def _current_reader() -> Reader:
    """Tells which task of which graph run is calling, so that tasks do not use each other's reads."""
    config = var_child_runnable_config.get() or {}
    configurable = config.get("configurable", {})
    thread_id = configurable.get("thread_id")
    # `control` is one object for a run and its subgraphs.
    root = getattr(configurable.get("__pregel_runtime"), "control", None) if thread_id is None else str(thread_id)
    # The namespace has a `NODE:TASK` for the graph and for each subgraph. The checkpoint of each names its step.
    parts = configurable.get("checkpoint_ns", "").split("|")
    tasks: list[Task] = []
    for depth, part in enumerate(parts):
        graph = "|".join(parts[:depth])
        if (step := configurable.get("checkpoint_map", {}).get(graph)) is not None:
            tasks.insert(0, Task((step, part), (root, graph), step))
    if not tasks:
        return (Task(_current_flow()), *SOLE_READER)
    # One task may run several tool calls at once, each as its own run.
    run_id = getattr(config.get("callbacks"), "parent_run_id", None)
    return tasks if run_id is None else (Task(run_id), *tasks)


def _current_flow() -> Hashable:
    """Identifies the current asyncio task or thread, without keeping it alive."""
    try:
        return ref(asyncio.current_task() or current_thread())
    except RuntimeError:
        return ref(current_thread())
