"""`effect` makes an agent's tool take effect only once. See `docs/reference/python.md`."""

from annotationlib import Format
from collections.abc import Callable
from functools import wraps
from inspect import iscoroutinefunction, signature
from typing import Any, cast

from ._async import effects as async_effects
from ._async.space import AsyncSpace
from ._attempts import EffectOptions, current_key
from ._leases import DEFAULT_LEASE_MS
from ._scope import scope_of
from ._sync import effects as blocking_effects
from ._sync.space import Space
from ._values import Value, omit_none


def idempotency_key() -> str:
    """Returns the idempotency key of the current effect, to pass to its provider."""
    return current_key.get()


def effect[Tool: Callable[..., Any]](
    space: Space | AsyncSpace,
    *,
    key: Callable[..., object],
    find: Callable[..., Value] | None = None,
    visibility_delay_ms: int = 5_000,
    idempotency_window_ms: int | None = None,
    lease_ms: int = DEFAULT_LEASE_MS,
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
    options = EffectOptions(key, find, visibility_delay_ms, lease_ms, settings)
    scope = scope_of(space)

    def decorate(tool: Tool) -> Tool:
        parameters = signature(tool, annotation_format=Format.STRING)

        @wraps(tool)
        def call(*args: Any, **kwargs: Any) -> Any:
            return blocking_effects.run_once(scope, options, tool, parameters.bind(*args, **kwargs).arguments)

        @wraps(tool)
        async def call_async(*args: Any, **kwargs: Any) -> Any:
            return await async_effects.run_once(scope, options, tool, parameters.bind(*args, **kwargs).arguments)

        return cast(Tool, call_async if iscoroutinefunction(tool) else call)

    return decorate
