"""What the blocking and the asyncio form of tasks and effects share."""

from annotationlib import Format
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from inspect import Parameter, signature
from typing import Any, NamedTuple

from ._errors import BudgetExceededError, SkeinError
from ._values import Value, dumps, is_list, is_mapping, omit_none

# Delay before a task retries after finding its budget exhausted, in case more has been granted.
_EMPTY_BUDGET_MS = 60_000
# The same delay if the budget has enough, and the node has requested the rights from its peers.
_MISSING_RIGHTS_MS = 5_000


class RejectedError(Exception):
    """
    Raise this in an effect that certainly did not happen, for example because the provider rejected the call. With
    `non_retryable`, a retry would be rejected too, so the task is cancelled without being escalated.
    """

    def __init__(self, *args: object, non_retryable: bool = False) -> None:
        super().__init__(*args)
        self.non_retryable = non_retryable


class Unknown(Exception):
    """Raise this in an effect whose outcome cannot be determined. The task is escalated to an operator."""


class Later(Exception):
    """Raise this to postpone a task for which nothing was done. The attempt is not counted."""

    def __init__(
        self,
        ms: int,
        *,
        blocked_by: str | None = None,
        was_not_found: bool = False,
        settings: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(f"retry in {ms} ms")
        self.ms = ms
        self.blocked_by = blocked_by
        """The task does not become ready until the task with this id has finished."""
        self.settings = settings
        """The worker's requirements, if they differ from `task.settings`."""
        self.was_not_found = was_not_found
        """A lookup at the provider did not find the resource."""


class Attempt:
    """One attempt at a task, as assigned to a worker."""

    def __init__(self, taken: Mapping[str, Any]) -> None:
        self.id: str = taken["id"]
        self.attempt: str = taken["attempt"]
        self.input: Any = taken["input"]
        self.context: Any = taken.get("context")
        """What the caller that added the task observed."""
        self.fence: int = taken["fence"]
        """The fencing token, which increases with each attempt. Pass it to systems that can reject a stale one."""
        self.lease_ms: int = taken["leaseMs"]
        self.previous_attempts: list[dict[str, Any]] = taken["previousAttempts"]
        """Earlier attempts, with their errors and notes."""
        self.idempotency_key: str = taken["idempotencyKey"]
        """The key to pass with every mutating call, so that the provider can deduplicate it."""
        self.settings: dict[str, Any] = taken.get("settings", {})
        """The settings in the task's record: `effect`, `approve`, `spend` and `undo`."""
        self.is_doubtful: bool = taken.get("isDoubtful", False)
        """An earlier attempt may have taken effect, and the key does not protect against that. Check before acting."""
        self.is_accepted: bool = taken.get("isAccepted", False)
        """The provider has accepted an earlier call. Check for its result, and do not call again."""
        self.has_waited: bool = taken.get("hasWaited", False)
        """The last check did not find the resource at the provider, and the visibility delay has passed since."""
        self.is_over = False
        """The attempt has ended, or another worker has taken over the task. The worker should stop."""
        self.on_lost: Callable[[], object] = lambda: None
        """Called when another worker has taken over the task. It may run on the client's loop, and must not block."""


def outcome_of(error: BaseException, is_effect: bool) -> dict[str, Any]:
    """Returns the arguments with which an error ends an attempt."""
    message = str(error) or type(error).__name__
    if isinstance(error, Later):
        was_not_found = error.was_not_found or None
        return omit_none(
            laterMs=error.ms, blockedBy=error.blocked_by, wasNotFound=was_not_found, settings=error.settings
        )
    if isinstance(error, Unknown):
        return {"error": message, "isUnknown": True}
    if isinstance(error, RejectedError):
        return omit_none(error=message, isRejected=True, isNonRetryable=error.non_retryable or None)
    if isinstance(error, BudgetExceededError) and not is_effect:
        # The task is not at fault, so it waits without using up an attempt.
        is_enough = error.details.get("inFleet", 0) >= error.details.get("asked", 1)
        return {"error": message, "laterMs": _MISSING_RIGHTS_MS if is_enough else _EMPTY_BUDGET_MS}
    return {"error": message}


current_key: ContextVar[str] = ContextVar("skein_idempotency_key")
"""The idempotency key of the effect that is running."""


class EffectOptions(NamedTuple):
    key: Callable[..., object]
    find: Callable[..., Value] | None
    visibility_delay_ms: int
    lease_ms: int
    settings: Mapping[str, int]


def call_with_accepted(function: Callable[..., Any], arguments: Mapping[str, Any]) -> Any:
    """Calls a function with only those arguments that it accepts."""
    parameters = signature(function, annotation_format=Format.STRING).parameters
    takes_all = any(parameter.kind == Parameter.VAR_KEYWORD for parameter in parameters.values())
    return function(**{name: value for name, value in arguments.items() if takes_all or name in parameters})


def is_storable(value: object) -> bool:
    """Whether a value is plain data. A model is not, since it would be read back as a dictionary."""
    try:
        dumps(value)
    except SkeinError:
        return False
    if is_mapping(value):
        return all(map(is_storable, value.values()))
    return all(map(is_storable, value)) if is_list(value) else not hasattr(value, "model_dump")
