"""Durable turns for LangGraph: a turn survives the failure of the host that started it."""

import asyncio
from typing import Any

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import merge_configs
from langgraph.pregel import Pregel  # pyright: ignore[reportMissingTypeStubs]
from langgraph.types import Command

from . import AsyncSpace, AsyncTask, Space, Task
from ._async import driver
from ._errors import invalid
from ._texts import path_of
from .turns import IfBusy, Listener, ask, notify, taking_turn


async def atake_turn(
    space: Space | AsyncSpace,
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
    untyped: Any = graph  # LangGraph leaves type arguments out of the members that are used through this.
    # The key is under `parts/`, so it is deleted with the thread.
    async with taking_turn(space, task, f"parts/{path_of(str(thread_id))}~turn", if_busy):
        turn_config: Any = {"configurable": {"thread_id": thread_id}, "metadata": {"turn": task.id}}
        run_config = merge_configs(config, turn_config)
        while True:
            state = await graph.aget_state(run_config)
            next: Any = None
            if (state.metadata or {}).get("turn") != task.id:
                next = input
            elif state.interrupts:
                saved: Any = await untyped.checkpointer.aget_tuple(run_config)
                # All interrupts of a node share one id, and differ in how many answers the node has received.
                number = sum(len(value) for _, channel, value in saved.pending_writes if channel == "__resume__")
                questions = [(interrupt.id, str(interrupt.value)) for interrupt in state.interrupts]
                answers = {id: await ask(space, task, [id, number], text) for id, text in questions}
                next = Command(resume=answers)
            elif not state.tasks:  # `state.next` omits tasks whose results are already stored.
                return state.values
            async for event in untyped.astream(next, run_config, **settings):
                await notify(on_event, event)


def take_turn(
    space: Space | AsyncSpace,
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
    """Like `atake_turn`, for callers without an event loop. The graph's nodes may still be async."""
    if driver.can_start():
        raise invalid("take_turn would block the running event loop: use `await atake_turn(...)`")
    return asyncio.run(
        atake_turn(space, task, graph, thread_id, input, config, if_busy=if_busy, on_event=on_event, **settings)
    )
