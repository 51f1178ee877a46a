"""The errors of calls. docs/reference/errors.md lists their codes."""

from collections.abc import Mapping
from typing import Any, ClassVar

from ._generated import ERRORS, ErrorCode, ErrorInfo

_UNKNOWN_CODE = ErrorInfo(retry=False, state="unknown", action="")
_classes: dict[str, type[SkeinError]] = {}


class SkeinError(Exception):
    """A call has failed. Catch a subclass, or compare `code`."""

    codes: ClassVar[tuple[ErrorCode, ...]] = ()
    """The codes that are raised as this class."""

    def __init__(self, code: str, message: str, details: Mapping[str, Any] | None = None) -> None:
        super().__init__(message)
        info = ERRORS.get(code, _UNKNOWN_CODE)
        self.code = code
        self.message = message
        self.details: Mapping[str, Any] = details or {}
        self.retryable = info.retry
        """Whether the same call may succeed later."""
        self.state = info.state
        """What the call has changed; usually nothing."""
        self.hint = info.action
        """What to do."""

    def __init_subclass__(cls) -> None:
        for code in cls.codes:
            _classes.setdefault(code, cls)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.code, self.message, self.details)


class OutcomeUnknownError(SkeinError):
    """The write was applied once, or not at all. Repeat it only if applying it twice is harmless."""

    codes = ("outcome_unknown",)


class UnavailableError(SkeinError):
    """No node can serve the call now, and nothing has changed."""

    codes = (
        "busy",
        "catching_up",
        "deadline_exceeded",
        "evicted",
        "not_held",
        "peer_lost",
        "peer_rejected",
        "peer_unreachable",
        "rate_limited",
        "replica_behind",
    )


class ReplicationTimeoutError(SkeinError):
    """The peers did not confirm in time. The write remains, so do not repeat it."""

    codes = ("replication_timeout",)


class ClosedError(SkeinError):
    """The client is closed."""

    codes = ("closed",)


class VersionMismatchError(SkeinError):
    """What the write was based on has changed. `details` has the entry's `key`, `version` and `value`."""

    codes = ("version_mismatch",)


class ClaimHeldError(SkeinError):
    """Another agent, or another call of `hold`, holds the claim."""

    codes = ("claim_held",)


class StaleFenceError(SkeinError):
    """The claim or the task was lost. Stop the work that it protected."""

    codes = ("stale_fence",)


class BudgetExceededError(SkeinError):
    """The budget, or this node's share of it, is too small."""

    codes = ("budget_exceeded",)


class EntryHeldError(SkeinError):
    """An open conflict blocks the entry until it is decided."""

    codes = ("entry_held",)


class ConflictClosedError(SkeinError):
    """The conflict has already been decided."""

    codes = ("conflict_closed",)


class ConstraintViolationError(SkeinError):
    """The write would violate a rule of the space."""

    codes = ("constraint_violation",)


class SchemaViolationError(SkeinError):
    """The write would violate a schema of the space. `details` has its `issues`."""

    codes = ("schema_violation",)


class TypeMismatchError(SkeinError):
    """The entry exists with another type."""

    codes = ("type_mismatch",)


class NotFoundError(SkeinError):
    """The node has no such space, entry or conflict."""

    codes = ("not_found",)


class InvalidArgumentError(SkeinError, ValueError):
    """The call is wrong, and repeating it does not help."""

    codes = ("invalid_argument", "invalid_operation", "invalid_token", "out_of_range")


class TooLargeError(SkeinError, ValueError):
    """A value, a request or a response exceeds a limit."""

    codes = ("too_large", "response_too_large")


class UnauthenticatedError(SkeinError):
    """The token is missing, invalid, expired or revoked."""

    codes = ("unauthenticated",)


class ForbiddenError(SkeinError):
    """The caller lacks the permission."""

    codes = ("forbidden", "not_permitted")


def error_of(code: str, message: str, details: Mapping[str, Any] | None = None) -> SkeinError:
    """Returns an error of the class for this code."""
    return _classes.get(code, SkeinError)(code, message, details)


def invalid(message: str) -> SkeinError:
    return error_of("invalid_argument", message)


def error_of_problem(problem: Mapping[str, Any]) -> SkeinError:
    """Converts a node's problem details. After a code that this client does not know, a write may have been applied."""
    code, message = str(problem.get("code")), str(problem.get("detail"))
    if code in ERRORS:
        return error_of(code, message, problem.get("details"))
    return error_of("outcome_unknown", f"the node failed ({code}): {message}", problem.get("details"))
