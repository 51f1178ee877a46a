# Generated from _async/effects.py by `npm run docs`. Do not edit.
"""Runs a tool as a task, so that it takes effect once."""

from collections.abc import Callable, Mapping
from typing import Any

from .._attempts import EffectOptions, RejectedError, call_with_accepted, current_key, is_storable
from .._core import log
from .._errors import SkeinError
from .._scope import Scope
from .._values import Value, dumps, loads
from . import driver
from .access import Access
from .tasks import Task, Tasks, attempt


def run_once(
    scope: Scope, options: EffectOptions, tool: Callable[..., Any], arguments: Mapping[str, Any]
) -> Value:
    """Returns the stored result of the task for these arguments, and first runs the tool if there is none."""
    tasks = Tasks(Access(scope))
    id = f"{tool.__name__}/{call_with_accepted(options.key, arguments)}"
    input = {name: value for name, value in arguments.items() if is_storable(value)}

    def arguments_of(task: Task) -> dict[str, Any]:
        """Those of the first call apply. One that is the same as this call's keeps its class, such as an enum."""
        own = {name: loads(dumps(value)) for name, value in arguments.items() if is_storable(value)}
        others = {name: value for name, value in task.input.items() if name not in own or own[name] != value}
        return {**arguments, **others}

    def do(task: Task) -> Value:
        token = current_key.set(task.idempotency_key)
        try:
            result: Value = driver.result_of(tool(**arguments_of(task)))
        finally:
            current_key.reset(token)
        return result if is_storable(result) else str(result)

    def look_up(task: Task) -> None:
        assert options.find is not None
        found: Value = driver.call_function(call_with_accepted, options.find, arguments_of(task))
        if found is not None:
            task.found(found)

    while True:
        try:
            task = tasks.begin(id, input, lease_ms=options.lease_ms, effect=options.settings)
        except SkeinError as error:
            first = tasks.get(id) if error.code == "idempotency_conflict" else None
            if first is None or first.input == input:
                raise
            input = first.input
            continue
        try:
            if task is not None:
                with task:
                    attempt(task, do, look_up if options.find else None, options.visibility_delay_ms)
        except RejectedError:
            raise
        except Exception as failure:
            log.warning("%s: %s: %s", id, type(failure).__name__, failure)
        view = tasks.get(id, wait_ms=1_000)
        if view is None:
            continue
        if view.is_result_purged:
            return f"{id} was done, but its result was purged. Do not try again."
        if view.state == "done":
            return view.receipt if view.result is None else view.result
        if view.state == "cancelled":
            raise RejectedError(view.summary)
        if view.state == "escalated":
            return f"The outcome of {id} is not known yet. It was escalated to an operator. Do not try again."
