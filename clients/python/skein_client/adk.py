"""Google ADK: `SkeinSessionService` stores sessions, their events and their state in a space."""

import json
import time
from collections.abc import AsyncGenerator, Mapping
from contextlib import asynccontextmanager
from typing import Any, Unpack
from uuid import uuid4

from . import Space
from ._async.access import AsyncAccess
from ._async.long_values import AsyncLongValues
from ._async.space import AsyncSpace
from ._async.texts import AsyncTexts, Operation, read_text
from ._conversations import ConversationPurge
from ._errors import NotFoundError
from ._scope import PurgeOptions, scope_of
from ._texts import StoredText, digest_of, json_of, pieces_of
from ._values import Value, is_list
from .log import AsyncLog, logs_async
from .versions import check_framework

check_framework("adk")

from google.adk.errors.already_exists_error import AlreadyExistsError  # noqa: E402
from google.adk.errors.session_not_found_error import SessionNotFoundError  # noqa: E402
from google.adk.events.event import Event  # noqa: E402
from google.adk.sessions import BaseSessionService, Session, State  # noqa: E402
from google.adk.sessions.base_session_service import GetSessionConfig, ListSessionsResponse  # noqa: E402
from pydantic_core import to_jsonable_python  # noqa: E402

from .adk_turns import take_turn  # noqa: E402

__all__ = ["SkeinSessionService", "take_turn"]

CREATED = "createdAt"
"""The only field of each log's first item, which is not an event: the session's creation time."""
INLINE_CHARACTERS = 4_000
"""A longer value of the state is cut into pieces, so that one change can have many keys."""


class SkeinSessionService(BaseSessionService):
    """State with the prefixes `app:` and `user:` is shared. Concurrent changes of different keys are merged."""

    def __init__(self, space: Space | AsyncSpace) -> None:
        self._space = space
        self._access = AsyncAccess(scope_of(space))
        self._shared_values = AsyncLongValues(
            scope_of(space), "log/", lambda key: f"{key.removesuffix('state')}parts/", _digest_in
        )

    def _log(self, names: tuple[str, ...]) -> AsyncLog:
        return AsyncLog(self._space, *names, framework="google-adk")

    async def _state(self, prefix: str, *names: str) -> dict[str, Any]:
        path = AsyncLog(self._space, *names).path
        parts, version = f"{path}parts/", None
        while True:
            # Other sessions write the shared state.
            entry = await self._access.get(f"{path}state", None, latest=len(names) < 3)
            if entry is None:
                return {}
            try:
                texts = {key: await read_text(self._access, parts, text) for key, text in entry["value"].items()}
                return {prefix + key: json.loads(text) for key, text in texts.items()}
            except NotFoundError:
                # A write may have replaced a long value since the entry was read.
                if entry["version"] == version:
                    raise
                version = entry["version"]

    @asynccontextmanager
    async def _changing(self, names: tuple[str, ...], state: Mapping[str, Any]) -> AsyncGenerator[list[Operation]]:
        """
        Yields the operations that store a state change. The pieces of a session's own values are deleted with it.
        Shared state outlives the sessions, so its pieces are deleted when their value has been replaced.
        """
        operations: list[Operation] = []
        shared: dict[str, dict[str, str]] = {}
        for prefix, owner in ((State.APP_PREFIX, names[:1]), (State.USER_PREFIX, names[:2]), ("", names)):
            scopes = (State.APP_PREFIX, State.USER_PREFIX, State.TEMP_PREFIX)
            keys = [key for key in state if (key.startswith(prefix) if prefix else not key.startswith(scopes))]
            if not keys:
                continue
            path = AsyncLog(self._space, *owner).path
            values = {key[len(prefix) :]: json_of(to_jsonable_python(state[key], fallback=str)) for key in keys}
            if prefix:
                fields = {key: _stored_shared(text) for key, text in values.items()}
                shared[f"{path}state"] = {
                    digest: values[key] for key, field in fields.items() if (digest := _digest_in(field))
                }
            else:
                texts = AsyncTexts(self._access, f"{path}parts/")
                fields = {key: texts.add(text, INLINE_CHARACTERS) for key, text in values.items()}
                await texts.write([])
            operations.append({"key": f"{path}state", "type": "record", "op": "set", "fields": fields})
        async with self._shared_values.writing(shared):
            yield operations

    async def _session(self, names: tuple[str, ...], items: list[Any]) -> Session:
        app, user, id = names
        shared = {**await self._state(State.APP_PREFIX, app), **await self._state(State.USER_PREFIX, app, user)}
        state = {**await self._state("", *names), **shared}
        events = [Event.model_validate(item) for item in items if CREATED not in item]
        at = events[-1].timestamp if events else items[-1][CREATED]
        return Session(id=id, app_name=app, user_id=user, state=state, events=events, last_update_time=at)

    async def create_session(
        self, *, app_name: str, user_id: str, state: dict[str, Any] | None = None, session_id: str | None = None
    ) -> Session:
        id = (session_id or "").strip() or str(uuid4())
        names, created = (app_name, user_id, id), {CREATED: time.time()}
        async with self._changing(names, state or {}) as changes:
            is_new = await self._log(names).append([created], once="created", also=changes)
        if not is_new:
            raise AlreadyExistsError(f"Session with id {id} already exists.")
        return await self._session(names, [created])

    async def _get(self, names: tuple[str, ...], config: GetSessionConfig | None) -> Session | None:
        limit, since = (config.num_recent_events, config.after_timestamp) if config else (None, None)
        log = self._log(names)
        items = await log.last(None if limit is None else limit + 1)
        if not items:
            return None
        session = await self._session(names, items)
        events = session.events if limit is None else session.events[len(session.events) - limit :]
        session.events = [event for event in events if since is None or event.timestamp >= since]
        return session

    async def get_session(
        self, *, app_name: str, user_id: str, session_id: str, config: GetSessionConfig | None = None
    ) -> Session | None:
        return await self._get((app_name, user_id, session_id.strip()), config)

    async def list_sessions(self, *, app_name: str, user_id: str | None = None) -> ListSessionsResponse:
        paths = logs_async(self._space, app_name, *([] if user_id is None else [user_id]))
        no_events = GetSessionConfig(num_recent_events=0)
        # Waiting for other hosts would take a round trip for each session.
        local = SkeinSessionService(AsyncSpace(scope_of(self._space)).as_(local=True))
        loaded = [await local._get(path, no_events) async for path in paths if len(path) == 3]
        sessions = sorted(
            (session for session in loaded if session),
            key=lambda session: (session.last_update_time, session.user_id, session.id),
        )
        return ListSessionsResponse(sessions=sessions)

    async def delete_session(self, *, app_name: str, user_id: str, session_id: str) -> None:
        await self._log((app_name, user_id, session_id.strip())).clear()

    async def purge_session(
        self, *, app_name: str, user_id: str, session_id: str, **options: Unpack[PurgeOptions]
    ) -> ConversationPurge:
        """Erases the session and the tasks of its turns from every node. See `Space.purge`."""
        return await self._log((app_name, user_id, session_id.strip())).purge(**options)

    async def get_user_state(self, *, app_name: str, user_id: str) -> dict[str, Any]:
        return await self._state("", app_name, user_id)

    async def append_event(self, session: Session, event: Event) -> Event:
        if event.partial:
            return event
        stored = self._trim_temp_delta_state(event.model_copy(deep=True))
        names = (session.app_name, session.user_id, session.id)
        log = self._log(names)
        if not await log.last(1):
            raise SessionNotFoundError(f"Session {session.id} not found.")
        item = stored.model_dump(mode="json", exclude_none=True)
        delta = stored.actions.state_delta if stored.actions else {}
        async with self._changing(names, delta) as changes:
            await log.append([item], once=json_of(item), also=changes)
        session.last_update_time = event.timestamp
        return await super().append_event(session, event)


def _stored_shared(text: str) -> StoredText:
    """Names the pieces of a long value under the digest of the whole, where `AsyncLongValues` stores them."""
    if len(text) <= INLINE_CHARACTERS:
        return text
    digest = digest_of(text)
    return [f"{digest}/{digest_of(piece)}" for piece in pieces_of(text)]


def _digest_in(field: Value) -> str | None:
    return str(field[0]).partition("/")[0] if is_list(field) and field else None
