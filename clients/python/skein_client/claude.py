"""
Claude Agent SDK: `SkeinSessionStore` stores transcripts in a space, so that any host can resume a session. A transcript
is a tree, of which the SDK resumes one branch. So a session has a head, as a LangGraph thread has: see `_heads.py`.
"""

from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any, Unpack

from . import Space
from ._async.access import AsyncAccess
from ._async.space import AsyncSpace
from ._conversations import ConversationPurge
from ._heads import drop_oldest, excerpt_of, heads_in, moving
from ._scope import PurgeOptions, scope_of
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

MAX_SESSIONS = 1_000
"""Maximum sessions whose runs are remembered."""
MAX_ENTRIES = 1_000
"""Maximum entries of a session whose runs are remembered."""


@dataclass
class _SeenHead:
    """A head that a store has read or written."""

    head: Any = None
    at: int = 0
    """Counts the store's calls: when the read began, or the write ended."""


@dataclass
class _Runs:
    """What a store knows of the runs of a session."""

    loaded: _SeenHead = field(default_factory=_SeenHead)
    """The head when the session was last loaded, which the first entries of a run follow."""
    by_entry: dict[object, _SeenHead] = field(default_factory=dict[object, _SeenHead])
    """The last head of each run, by the ids of its entries."""


class SkeinSessionStore(SessionStore):
    """Pass it as `session_store` of `ClaudeAgentOptions`."""

    def __init__(self, space: Space | AsyncSpace) -> None:
        self._space = space
        self._runs: dict[str, _Runs] = {}
        """By the key of the head."""
        self._calls = count(1)

    def _log(self, key: SessionKey | SessionListSubkeysKey, space: AsyncSpace | None = None) -> AsyncLog:
        subpath: Any = key.get("subpath")
        names = [key["project_key"], key["session_id"], *([subpath] if subpath else [])]
        return AsyncLog(space or self._space, *names, framework="claude-agent-sdk")

    async def append(self, key: SessionKey, entries: list[SessionStoreEntry]) -> None:
        log = self._log(key)
        linked: list[Any] = [] if key.get("subpath") else [*filter(_is_linked, entries)]
        if not linked:
            await log.append(entries)
            return
        head_key = f"{log.path}head"
        runs = self._runs_of(head_key)
        known = runs.by_entry.get(linked[0]["uuid"]) or runs.by_entry.get(_parent_of(linked[0]))
        # A load begins a run, perhaps from an earlier entry. But it may also be a reader's, while a run goes on.
        run = known if known and (known.at > runs.loaded.at or _is_reply(linked[0])) else replace(runs.loaded)
        earlier: list[str] = run.head["messages"] if run.head else []
        added = [entry["message"] for entry in linked if "message" in entry]
        head = {"id": linked[-1]["uuid"], "messages": excerpt_of([*earlier, *added])}
        await log.append(entries, also=[moving(head_key, head, run.head["id"] if run.head else None)])
        run.head, run.at = head, next(self._calls)
        runs.by_entry.update((entry["uuid"], run) for entry in linked)
        drop_oldest(runs.by_entry, MAX_ENTRIES)

    def _runs_of(self, head_key: str) -> _Runs:
        runs = self._runs[head_key] = self._runs.pop(head_key, _Runs())
        drop_oldest(self._runs, MAX_SESSIONS)
        return runs

    async def load(self, key: SessionKey) -> list[SessionStoreEntry] | None:
        log, head, at = self._log(key), None, next(self._calls)
        if not key.get("subpath"):
            stored = await AsyncAccess(scope_of(self._space)).get(f"{log.path}head", "register", latest=True)
            head = next(iter(heads_in(stored)), None)
            self._runs_of(f"{log.path}head").loaded = _SeenHead(head, at)
        # The SDK resends entries if it gets no response, so those with a `uuid` are deduplicated.
        unique: dict[object, SessionStoreEntry] = {}
        for index, entry in enumerate(await log.last()):
            unique.setdefault(entry.get("uuid", index), entry)
        return _without_newer_branches([*unique.values()], head["id"] if head else None) or None

    async def list_sessions(self, project_key: str) -> list[SessionStoreListEntry]:
        sessions = [names[1] async for names in logs_async(self._space, project_key) if len(names) == 2]
        keys: list[SessionKey] = [{"project_key": project_key, "session_id": id} for id in sessions]
        # Waiting for other hosts would take a round trip for each session.
        local = AsyncSpace(scope_of(self._space)).as_(local=True)
        ends = [(key["session_id"], await anext(self._log(key, local).read(1), None)) for key in keys]
        return [{"session_id": id, "mtime": end.at_ms} for id, end in ends if end]

    async def delete(self, key: SessionKey) -> None:
        await self._log(key).clear()

    async def purge(self, key: SessionKey, **options: Unpack[PurgeOptions]) -> ConversationPurge:
        """Erases the session and the transcripts of its subagents from every node. See `Space.purge`."""
        log = self._log(key)
        # The next head would quote the messages of the remembered one.
        if not options.get("dry_run"):
            self._runs.pop(f"{log.path}head", None)
        return await log.purge(**options)

    async def list_subkeys(self, key: SessionListSubkeysKey) -> list[str]:
        paths = logs_async(self._space, key["project_key"], key["session_id"])
        return [names[2] async for names in paths if len(names) == 3]


def _is_linked(entry: Any) -> bool:
    return "uuid" in entry and "parentUuid" in entry and not entry.get("isSidechain")


def _parent_of(entry: Any) -> Any:
    """The entry that follows a compaction has only a logical parent."""
    return entry["parentUuid"] or entry.get("logicalParentUuid")


def _is_reply(entry: Any) -> bool:
    """Reports whether an entry is the model's or a tool's, which no run begins with."""
    content: Any = entry.get("message", {}).get("content", "")
    is_tool_result = not isinstance(content, str) and any(block.get("type") == "tool_result" for block in content)
    return entry["type"] == "assistant" or is_tool_result


def _is_prompt(entry: Any) -> bool:
    return entry["type"] == "user" and not entry.get("isMeta") and not _is_reply(entry)


def _without_newer_branches(entries: list[Any], head_id: str | None) -> list[Any]:
    """The SDK resumes the newest branch. If that is not the head's, this omits the turns of all other branches."""
    linked = {entry["uuid"]: entry for entry in entries if _is_linked(entry)}
    if head_id not in linked:
        return entries
    ancestors: set[object] = set()
    id = head_id
    while id in linked and id not in ancestors:
        ancestors.add(id)
        id = _parent_of(linked[id])
    descendants: set[object] = {head_id}  # Entries that continue from the head belong to its branch.
    others: set[object] = set()
    for id, entry in linked.items():
        if _parent_of(entry) in descendants:
            descendants.add(id)
        elif id not in ancestors and (_is_prompt(entry) or _parent_of(entry) in others):
            others.add(id)
    head_at, head_time = entries.index(linked[head_id]), linked[head_id].get("timestamp", "")
    newer = [entry for at, entry in enumerate(entries) if at > head_at or entry.get("timestamp", "") > head_time]
    if not any(entry.get("uuid") in others for entry in newer):
        return entries
    return [entry for entry in entries if entry.get("uuid", entry.get("leafUuid")) not in others]
