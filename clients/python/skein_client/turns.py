"""Turn handling that the adapters of all agent frameworks share."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from inspect import isawaitable
from typing import TYPE_CHECKING, Any, Literal, get_args

from .asynchronous import awaited
from .http import JSON, SkeinError
from .tasks import Attempt, Later, RejectedError, Task
from .texts import digest_of, json_of

if TYPE_CHECKING:
    from .client import Space

IfBusy = Literal["wait", "refuse", "interrupt"]
"""What a turn does while another turn of its conversation is unfinished: wait, be cancelled, or cancel the other."""
Listener = Callable[[Any], object]
"""Receives each event of a run as the framework streams it. It may be async."""


async def begin(space: Space, turn: Attempt, key: str, if_busy: IfBusy) -> None:
    """Locks the conversation for this turn until the turn finishes, including while it waits for an operator."""
    if if_busy not in get_args(IfBusy):
        raise ValueError(f"if_busy must be wait, refuse or interrupt, not {if_busy!r}")
    current = asyncio.current_task()
    if isinstance(turn, Task) and current is not None:
        turn.on_lost = partial(asyncio.get_running_loop().call_soon_threadsafe, current.cancel)
    await awaited(_take)(space, turn, key, if_busy)


def _take(space: Space, turn: Attempt, key: str, if_busy: IfBusy) -> None:
    while True:
        entry = space.get(key)
        holder = entry and entry["value"]
        if holder == turn.id:
            return
        other = (holder and space.tasks.get(holder)) or {"state": "done"}
        if other["state"] not in ("done", "cancelled"):
            if if_busy == "wait":
                raise Later(0, blocked_by=holder)
            if if_busy == "refuse":
                raise RejectedError(f"{holder} of this conversation is not over", non_retryable=True)
            space.tasks.decide(holder, "drop", f"{turn.id} interrupts it")
            for question in other.get("after", ()):
                if (space.tasks.get(question) or {}).get("state") == "escalated":
                    space.tasks.decide(question, "drop")
            if other["state"] == "running":
                # The other worker learns of the cancellation at its next heartbeat.
                raise Later(turn.lease_ms // 3)
        try:
            operation = {"type": "register", "op": "set", "value": turn.id}
            space.write(key, operation, based_on=entry["version"] if entry else "", wait="none")
            return
        except SkeinError as error:
            if error.code != "version_mismatch":
                raise


async def notify(listener: Listener | None, event: object) -> None:
    answer = listener and listener(event)
    if isawaitable(answer):
        await answer


def ask(space: Space, turn: Attempt, position: JSON, question: str, *options: str) -> str:
    """
    Asks an operator. The answer is bound to the turn, the position within it and the text of the question, because
    models reuse call ids and also repeat identical calls.
    """
    name = digest_of(json_of([turn.id, position, question]))
    return space.tasks.ask(f"question/{name[:32]}", question, options)


async def may_call(space: Space, turn: Attempt, position: JSON, tool: str, arguments: str) -> bool:
    """Returns whether an operator approves a tool call."""
    return await awaited(ask)(space, turn, position, f"{tool}({arguments})?", "yes", "no") == "yes"
