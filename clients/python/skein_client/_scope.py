"""A space with its settings. It turns operations into calls, and rejects those that no node would accept."""

from collections.abc import Iterator, Mapping
from typing import Any, Literal, TypedDict

from ._core import Core
from ._definition import SpaceDefinition
from ._errors import invalid
from ._generated import ABSENCE_DEPENDENT_OPERATIONS, KEY_BYTES, SPACE_NAME_BYTES, VALUE_BYTES, WAIT_MS
from ._protocol.calls import Call, call_of, row_of
from ._run import reject_if_guarded
from ._values import Value, check_size, dumps, json_of, leaves, omit_none

_MAX_ROW_BYTES = 16_384
"""A longer write gains nothing from sharing a request."""

Durability = Literal["memory", "os", "disk"]


class WriteSettings(TypedDict, total=False):
    agent: str | None
    """The name of the writer, which history and conflicts show."""
    reason: str | None
    durability: Durability | None
    """What a write waits for before it returns."""
    ttl_ms: int | None
    """Deletes the written values after this time, unless they have been overwritten."""
    based_on: str | Mapping[str, str] | None
    """The `version` of a read, or such versions by key. The write raises `VersionMismatchError` if one has changed."""
    local: bool | None
    """Trusts the node's own state: a conditional write asks no other node, and a read does not wait for a catch-up."""


_SETTING_NAMES = {
    "agent": "agent",
    "reason": "reason",
    "durability": "durability",
    "ttl_ms": "ttlMs",
    "based_on": "basedOn",
    "local": "local",
}


class PurgeOptions(TypedDict, total=False):
    dry_run: bool
    """Only finds the matches, and changes nothing."""
    force: bool
    """
    Purges entries that were deleted before the node's history begins, so that it has no trace of them. Even a forced
    purge spares the writes that the node has not received: purge those on a node that has them, or after a sync.
    """
    timeout_ms: int
    """How long to wait for the other nodes."""


class Scope:
    """Both forms of a space have one, so either can be made from the other."""

    def __init__(
        self, core: Core, space: str, definition: SpaceDefinition | None = None, settings: Mapping[str, Any] = {}
    ) -> None:
        self.core = core
        self.space = check_name(space, "space name", SPACE_NAME_BYTES)
        self.definition = definition
        self.settings = settings
        """Under their names in a request."""
        self._head: tuple[str | None, bytes] | None = None

    def with_settings(self, settings: WriteSettings) -> Scope:
        for name in settings.keys() - _SETTING_NAMES.keys():
            raise TypeError(f"unexpected keyword argument {name!r}: the settings are {', '.join(_SETTING_NAMES)}")
        # Otherwise the write would go ahead without its condition.
        if "based_on" in settings and settings["based_on"] is None:
            raise invalid('based_on must not be None: the version of an entry that does not exist is ""')
        added = {_SETTING_NAMES[name]: json_of(value) for name, value in settings.items() if value is not None}
        return Scope(self.core, self.space, self.definition, {**self.settings, **added})

    @property
    def agent(self) -> str | None:
        agent: str | None = self.settings.get("agent", self.core.agent)
        return agent

    @property
    def local(self) -> Literal[True] | None:
        """The argument of a read that asks for the node's own state."""
        return True if self.settings.get("local") else None

    def call(self, operation: str, /, **arguments: Any) -> Call:
        """Returns a request about this space. Arguments that are None are omitted."""
        self.reject_inside_transaction()
        return call_of(operation, omit_none(space=self.space, **arguments))

    def write_call(self, operation: str, /, **arguments: Any) -> Call:
        """Returns a write with this scope's settings."""
        self.reject_inside_transaction()
        return call_of(operation, {**self._write_fields(), **arguments})

    def entry_call(self, key: str, type: str, operation: str, arguments: Mapping[str, Any]) -> Call:
        """Returns a write to one entry."""
        self.reject_inside_transaction()
        row = b"%b,%b]" % (dumps([check_key(key), type, operation])[:-1], dumps(arguments))
        self.check(key, type, operation, arguments, may_be_large=len(row) > VALUE_BYTES)
        # A write that depends on the absence of its entry is retried on its own after `catching_up`.
        depends_on_absence = operation in ABSENCE_DEPENDENT_OPERATIONS.get(type, ())
        if depends_on_absence or "basedOn" in self.settings or len(row) > _MAX_ROW_BYTES:
            return self.write_call("op", key=key, operation={**arguments, "type": type, "op": operation})
        # A fork changes a random name.
        if self._head is None or self._head[0] != self.core.agent:
            self._head = self.core.agent, dumps(self._write_fields())[1:-1]
        return row_of(self.space, self._head[1], row)

    def _write_fields(self) -> dict[str, Any]:
        timeout_ms = int(min(self.core.timeout_ms, WAIT_MS))
        return {**omit_none(space=self.space, agent=self.core.agent, timeoutMs=timeout_ms), **self.settings}

    def check(self, key: str, type: str, operation: str, arguments: Mapping[str, Any], may_be_large: bool) -> None:
        """Raises `too_large` or `schema_violation` for a write that is invalid whatever its entry holds."""
        for value in _stored_values(type, operation, arguments) if may_be_large else ():
            check_size(key, value)
        if self.definition is not None:
            self.definition.check(key, type, operation, arguments)

    def reject_inside_transaction(self) -> None:
        """A read beside a transaction would not be checked, and a write would be applied by every run."""
        if not self.local:
            reject_if_guarded((self.core, self.space))


class HasScope:
    def __init__(self, scope: Scope) -> None:
        self._scope = scope

    @staticmethod
    def _scope_of(owner: HasScope) -> Scope:
        return owner._scope


def scope_of(space: HasScope) -> Scope:
    """`AsyncSpace(scope_of(space))` is the asyncio form of a blocking space, on the same client, and vice versa."""
    return HasScope._scope_of(space)  # pyright: ignore[reportPrivateUsage]


def check_key(key: object) -> str:
    return check_name(key, "key", KEY_BYTES)


def check_name(name: object, label: str, limit: int) -> str:
    if not isinstance(name, str) or not name:
        raise invalid(f"the {label} must be a non-empty string, not {name!r}")
    if (size := len(name.encode(errors="replace"))) > limit:
        raise invalid(f"the {label} has {size} bytes, which exceeds the limit of {limit}")
    return name


def _stored_values(type: str, operation: str, arguments: Mapping[str, Any]) -> Iterator[Value]:
    """Yields the values of a write that the node stores whole."""
    if type == "register":
        yield arguments.get("value")
    elif type == "record":
        yield from leaves(arguments.get("fields"))
    elif operation in ("add", "append", "insert"):
        yield from arguments.get("values", ())
