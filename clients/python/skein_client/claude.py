"""Claude Agent SDK: `SkeinSessionStore` stores transcripts in a space, so that any host can resume a session."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .asynchronous import awaited
from .log import Log, logs
from .versions import check_framework

check_framework("claude")

from claude_agent_sdk import (  # noqa: E402
    SessionKey,
    SessionListSubkeysKey,
    SessionStore,
    SessionStoreEntry,
    SessionStoreListEntry,
)

if TYPE_CHECKING:
    from .client import Space


class SkeinSessionStore(SessionStore):
    """Pass it as `session_store` of `ClaudeAgentOptions`."""

    def __init__(self, space: Space) -> None:
        self._space = space

    def _log(self, key: SessionKey | SessionListSubkeysKey) -> Log:
        subpath: Any = key.get("subpath")
        names = [key["project_key"], key["session_id"], *([subpath] if subpath else [])]
        return Log(self._space, *names, framework="claude-agent-sdk")

    def _append(self, key: SessionKey, entries: list[SessionStoreEntry]) -> None:
        self._log(key).append(entries)

    def _load(self, key: SessionKey) -> list[SessionStoreEntry] | None:
        # The SDK resends entries if it gets no response, so those with a `uuid` are deduplicated.
        unique: dict[object, SessionStoreEntry] = {}
        for index, entry in enumerate(self._log(key).last()):
            unique.setdefault(entry.get("uuid", index), entry)
        return [*unique.values()] or None

    def _list_sessions(self, project_key: str) -> list[SessionStoreListEntry]:
        sessions = [names[1] for names in logs(self._space, project_key) if len(names) == 2]
        keys: list[SessionKey] = [{"project_key": project_key, "session_id": id} for id in sessions]
        ends = [(key["session_id"], next(self._log(key).read(1), None)) for key in keys]
        return [{"session_id": id, "mtime": end.at_ms} for id, end in ends if end]

    def _delete(self, key: SessionKey) -> None:
        self._log(key).clear()

    def _list_subkeys(self, key: SessionListSubkeysKey) -> list[str]:
        return [names[2] for names in logs(self._space, key["project_key"], key["session_id"]) if len(names) == 3]

    append = awaited(_append)
    load = awaited(_load)
    list_sessions = awaited(_list_sessions)
    delete = awaited(_delete)
    list_subkeys = awaited(_list_subkeys)
