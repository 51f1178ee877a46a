"""Turn handling that the adapters of all agent frameworks share."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from typing import Any, Literal, get_args

from ._async import driver
from ._async.access import AsyncAccess
from ._async.purges import turns_key
from ._async.space import AsyncSpace
from ._attempts import Attempt, Later, RejectedError
from ._errors import SkeinError, VersionMismatchError, error_of
from ._scope import HasScope, scope_of
from ._sync.tasks import Task
from ._texts import digest_of, json_of
from ._values import Value

IfBusy = Literal["wait", "refuse", "interrupt"]
"""What a turn does while another turn of its conversation is unfinished: wait, be cancelled, or cancel the other."""
Listener = Callable[[Any], object]
"""Receives each event of a run as the framework streams it. It may be async."""

_lock_key: ContextVar[str | None] = ContextVar("lock_key", default=None)
"""The lock of the conversation whose turn is running."""


@asynccontextmanager
async def taking_turn(space: HasScope, turn: Attempt, key: str, if_busy: IfBusy) -> AsyncGenerator[None]:
    """
    Locks the conversation for this turn until the turn finishes, including while it waits for an operator. If another
    worker takes over the turn, the block is cancelled.
    """
    if if_busy not in get_args(IfBusy):
        raise ValueError(f"if_busy must be wait, refuse or interrupt, not {if_busy!r}")
    loop, interrupt, on_lost = asyncio.get_running_loop(), driver.Interrupt(), turn.on_lost

    def cancel() -> None:
        error = error_of("stale_fence", f"another worker has taken over {turn.id}, or it was cancelled")
        with suppress(RuntimeError):  # The loop has ended.
            loop.call_soon_threadsafe(interrupt.fire, error)
        on_lost()

    # An asyncio task cancels its own `with` block. A blocking one does not know this loop.
    if isinstance(turn, Task):
        turn.on_lost = cancel
    outer_key = _lock_key.get()
    _lock_key.set(key)
    try:
        await _lock(AsyncSpace(scope_of(space)), turn, key, if_busy)
        yield
    except BaseException as error:
        interrupt.end(error)
        raise
    else:
        interrupt.end(None)
    finally:
        _lock_key.set(outer_key)
        turn.on_lost = on_lost


async def _note_task(space: AsyncSpace, key: str, id: str) -> None:
    """Notes that a task quotes the conversation, so that a purge of the conversation finds it."""
    await space.as_(durability="memory").set(turns_key(key)).add(id)


async def _join_conversation(space: AsyncSpace, turn: Attempt, key: str) -> None:
    """Lets the conversation interrupt the turn's task, and erase it in a purge."""
    scope = scope_of(space)
    try:
        await AsyncAccess(scope).request(
            "heartbeatTask", task=turn.id, attempt=turn.attempt, conversation=key, agent=scope.agent
        )
    except SkeinError as error:
        # The task may be in another space, or this scope may not work on it, and a node of 0.7 rejects the argument.
        # The turn's own heartbeats report a lost attempt.
        if error.code not in ("not_found", "stale_fence", "forbidden", "invalid_argument"):
            raise


async def _lock(space: AsyncSpace, turn: Attempt, key: str, if_busy: IfBusy) -> None:
    while True:
        holder = await space.register(key).get()
        if holder.value == turn.id:
            return
        await _note_task(space, key, turn.id)
        await _join_conversation(space, turn, key)
        other = await space.tasks.get(holder.value) if holder.value else None
        if other is not None and other.state not in ("done", "cancelled"):
            if if_busy == "wait":
                raise Later(0, blocked_by=other.id)
            if if_busy == "refuse":
                raise RejectedError(f"{other.id} of this conversation is not over", non_retryable=True)
            # Any writer of the conversation can put any id into its lock, and must not get that task cancelled.
            record = await AsyncAccess(scope_of(space)).find("task", task=other.id)
            if record is None or key not in record.get("conversations", ()):
                raise Later(0, blocked_by=other.id)
            await space.tasks.decide(other.id, "drop", f"{turn.id} interrupts it")
            for id in other.after or ():
                question = await space.tasks.get(id)
                if question is not None and question.state == "escalated":
                    await space.tasks.decide(id, "drop")
            if other.state == "running":
                # The other worker learns of the cancellation at its next heartbeat.
                raise Later(turn.lease_ms // 3)
        with suppress(VersionMismatchError):
            # The turn's first durable write makes this one durable too.
            await space.as_(based_on=holder.version, durability="memory").register(key).set(turn.id)
            return


async def notify(listener: Listener | None, event: object) -> None:
    if listener is not None:
        await driver.result_of(listener(event))


async def ask(space: HasScope, turn: Attempt, position: Value, question: str, *options: str) -> str:
    """
    Asks an operator. The answer is bound to the turn, the position within it and the text of the question, because
    models reuse call ids and also repeat identical calls.
    """
    id = f"question/{digest_of(json_of([turn.id, position, question]))[:32]}"
    asking = AsyncSpace(scope_of(space))
    if (key := _lock_key.get()) is not None:
        await _note_task(asking, key, id)
    return await asking.tasks.ask(id, question, options, context=None if key is None else {"conversation": key})


async def may_call(space: HasScope, turn: Attempt, position: Value, tool: str, arguments: str) -> bool:
    """Returns whether an operator approves a tool call."""
    return await ask(space, turn, position, f"{tool}({arguments})?", "yes", "no") == "yes"
