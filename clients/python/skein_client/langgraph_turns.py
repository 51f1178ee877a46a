"""Durable turns for LangGraph: a turn survives the failure of the host that started it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from langchain_core.runnables.config import merge_configs
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.types import Command

from .asynchronous import awaited, blocking
from .texts import path_of
from .turns import IfBusy, Listener, ask, begin, notify

if TYPE_CHECKING:
    from langchain_core.runnables import RunnableConfig
    from langgraph.pregel import Pregel

    from .asynchronous import AsyncTask
    from .client import Space
    from .tasks import Task


async def atake_turn(
    space: Space,
    task: Task | AsyncTask,
    graph: Pregel[Any, Any, Any, Any],
    thread_id: str,
    input: Any,
    config: RunnableConfig | None = None,
    *,
    if_busy: IfBusy = "wait",
    on_event: Listener | None = None,
    **settings: Any,
) -> Any:
    """
    Runs a graph within a task, resuming where an earlier worker stopped, and returns its state. An interrupt raises a
    question in the console, and the task occupies no worker until it is answered. `config` and `settings` are passed to
    `graph.astream`, and `on_event` receives what it yields.
    """
    # The key is under `parts/`, so it is deleted with the thread.
    await begin(space, task, f"parts/{path_of(thread_id)}~turn", if_busy)
    turn_config: Any = {"configurable": {"thread_id": thread_id}, "metadata": {"turn": task.id}}
    run_config = merge_configs(config, turn_config)
    while True:
        state = await graph.aget_state(run_config)
        next: Any = None
        if (state.metadata or {}).get("turn") != task.id:
            next = input
        elif state.interrupts:
            saved: Any = await cast(BaseCheckpointSaver[Any], graph.checkpointer).aget_tuple(run_config)
            # All interrupts of a node share one id, and differ in how many answers the node has received.
            number = sum(len(value) for _, channel, value in saved.pending_writes if channel == "__resume__")
            questions = [(interrupt.id, str(interrupt.value)) for interrupt in state.interrupts]
            answers = {id: await awaited(ask)(space, task, [id, number], text) for id, text in questions}
            next = Command(resume=answers)
        elif not state.tasks:  # `state.next` omits tasks whose results are already stored.
            return state.values
        async for event in graph.astream(next, run_config, **settings):
            await notify(on_event, event)


take_turn = blocking(atake_turn)
"""Like `atake_turn`, for callers without an event loop. The graph's nodes may still be async."""
