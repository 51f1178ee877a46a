"""`effect` makes an agent's tool take effect only once. See `docs/reference/python.md`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextvars import ContextVar, copy_context
from functools import wraps
from inspect import Parameter, iscoroutinefunction, signature
from typing import TYPE_CHECKING, Any, TypeVar

from .asynchronous import awaited
from .http import JSON, SkeinError, omit_none
from .tasks import RejectedError, Task, attempt
from .texts import json_of

if TYPE_CHECKING:
    from .client import Space

log = logging.getLogger("skein_client")
Tool = TypeVar("Tool", bound=Callable[..., Any])

_key: ContextVar[str] = ContextVar("skein_idempotency_key")


def idempotency_key() -> str:
    """Returns the idempotency key of the current effect, to pass to its provider."""
    return _key.get()


def effect(
    space: Space,
    *,
    key: Callable[..., object],
    find: Callable[..., JSON] | None = None,
    visibility_delay_ms: int = 5_000,
    idempotency_window_ms: int | None = None,
    lease_ms: int = 30_000,
) -> Callable[[Tool], Tool]:
    """
    Makes a tool take effect once per `key` of its arguments. If the agent dies and another calls the tool again, that
    agent receives the stored result. The arguments of the first call apply.

    The other options describe the provider. It deduplicates calls by `idempotency_key()` for `idempotency_window_ms`.
    `find` queries it for the resource and returns None if there is none; a new resource must be visible after
    `visibility_delay_ms`. With neither, a call with an unknown outcome is escalated to an operator, and until the
    decision the tool returns a message that says so.
    """
    settings = omit_none(
        idempotencyWindowMs=idempotency_window_ms, visibilityDelayMs=None if find is None else visibility_delay_ms
    )

    def decorate(function: Tool) -> Tool:
        parameters = signature(function)

        def run_once(act: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
            arguments = parameters.bind(*args, **kwargs).arguments
            id = f"{function.__name__}/{_call(key, arguments)}"
            input = {name: value for name, value in arguments.items() if _is_json(value)}

            def do(task: Task) -> JSON:
                _key.set(task.idempotency_key)
                result = act(**{**arguments, **task.input})
                return result if _is_json(result) else str(result)

            def lookup(task: Task) -> None:
                found = find and _call(find, {**arguments, **task.input})
                if found is not None:
                    task.found(found)

            while True:
                try:
                    task = space.tasks.begin(id, input, lease_ms=lease_ms, effect=settings)
                except SkeinError as error:
                    first = space.tasks.get(id) if error.code == "idempotency_conflict" else None
                    if first is None or first["input"] == input:
                        raise
                    input = first["input"]
                    continue
                try:
                    if task is not None:
                        with task:
                            attempt(task, do, lookup if find else None, visibility_delay_ms)
                except RejectedError:
                    raise
                except Exception as failure:
                    log.warning("%s: %s: %s", id, type(failure).__name__, failure)
                view = space.tasks.get(id, wait_ms=1_000) or {}
                if view.get("state") == "done":
                    return view["result"] if view.get("result") is not None else view.get("receipt")
                if view.get("state") == "cancelled":
                    raise RejectedError(view["summary"])
                if view.get("state") == "escalated":
                    return f"The outcome of {id} is not known yet. It was escalated to an operator. Do not try again."

        @wraps(function)
        def call(*args: Any, **kwargs: Any) -> Any:
            return run_once(function, *args, **kwargs)

        @wraps(function)
        async def call_async(*args: Any, **kwargs: Any) -> Any:
            loop, context = asyncio.get_running_loop(), copy_context()

            def act(**arguments: Any) -> Any:
                context.run(_key.set, _key.get())
                return context.run(asyncio.run_coroutine_threadsafe, function(**arguments), loop).result()

            return await awaited(run_once)(act, *args, **kwargs)

        return call_async if iscoroutinefunction(function) else call  # type: ignore[return-value]

    return decorate


def _call(function: Callable[..., Any], arguments: Mapping[str, Any]) -> Any:
    """Calls a function with only those arguments that it accepts."""
    parameters = signature(function).parameters
    takes_all = any(parameter.kind == Parameter.VAR_KEYWORD for parameter in parameters.values())
    return function(**{name: value for name, value in arguments.items() if takes_all or name in parameters})


def _is_json(value: Any) -> bool:
    try:
        return bool(json_of(value))
    except TypeError:
        return False
