"""Claude Agent SDK: `SkeinSessionStore` stores transcripts in a space, so that any host can resume a session."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .log import AsyncLog, logs_async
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
    from . import AsyncSpace, Space


class SkeinSessionStore(SessionStore):
    """Pass it as `session_store` of `ClaudeAgentOptions`."""

    def __init__(self, space: Space | AsyncSpace) -> None:
        self._space = space

    def _log(self, key: SessionKey | SessionListSubkeysKey) -> AsyncLog:
        subpath: Any = key.get("subpath")
        names = [key["project_key"], key["session_id"], *([subpath] if subpath else [])]
        return AsyncLog(self._space, *names, framework="claude-agent-sdk")

    async def append(self, key: SessionKey, entries: list[SessionStoreEntry]) -> None:
        await self._log(key).append(entries)

    async def load(self, key: SessionKey) -> list[SessionStoreEntry] | None:
        # The SDK resends entries if it gets no response, so those with a `uuid` are deduplicated.
        unique: dict[object, SessionStoreEntry] = {}
        for index, entry in enumerate(await self._log(key).last()):
            unique.setdefault(entry.get("uuid", index), entry)
        return [*unique.values()] or None

    async def list_sessions(self, project_key: str) -> list[SessionStoreListEntry]:
        sessions = [names[1] async for names in logs_async(self._space, project_key) if len(names) == 2]
        keys: list[SessionKey] = [{"project_key": project_key, "session_id": id} for id in sessions]
        ends = [(key["session_id"], await anext(self._log(key).read(1), None)) for key in keys]
        return [{"session_id": id, "mtime": end.at_ms} for id, end in ends if end]

    async def delete(self, key: SessionKey) -> None:
        await self._log(key).clear()

    async def list_subkeys(self, key: SessionListSubkeysKey) -> list[str]:
        paths = logs_async(self._space, key["project_key"], key["session_id"])
        return [names[2] async for names in paths if len(names) == 3]
