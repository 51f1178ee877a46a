"""Google ADK: `SkeinSessionService` stores sessions, their events and their state in a space."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from ._async.access import AsyncAccess
from ._async.space import AsyncSpace
from ._async.texts import AsyncTexts, Operation, read_text
from ._scope import scope_of
from ._texts import json_of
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

if TYPE_CHECKING:
    from . import Space

__all__ = ["SkeinSessionService", "take_turn"]

CREATED = "createdAt"
"""The only field of each log's first item, which is not an event: the session's creation time."""


class SkeinSessionService(BaseSessionService):
    """State with the prefixes `app:` and `user:` is shared. Concurrent changes of different keys are merged."""

    def __init__(self, space: Space | AsyncSpace) -> None:
        self._space = space
        self._access = AsyncAccess(scope_of(space))

    def _log(self, names: tuple[str, ...]) -> AsyncLog:
        return AsyncLog(self._space, *names, framework="google-adk")

    async def _state(self, prefix: str, *names: str) -> dict[str, Any]:
        path = AsyncLog(self._space, *names).path
        # Other sessions write the shared state.
        entry = await self._access.get(f"{path}state", None, latest=len(names) < 3)
        fields: dict[str, Any] = entry["value"] if entry else {}
        parts = f"{path}parts/"
        return {prefix + key: json.loads(await read_text(self._access, parts, text)) for key, text in fields.items()}

    async def _changes(self, names: tuple[str, ...], state: Mapping[str, Any]) -> list[Operation]:
        """Returns the operations that store a state change."""
        operations: list[Operation] = []
        for prefix, owner in ((State.APP_PREFIX, names[:1]), (State.USER_PREFIX, names[:2]), ("", names)):
            scopes = (State.APP_PREFIX, State.USER_PREFIX, State.TEMP_PREFIX)
            keys = [key for key in state if (key.startswith(prefix) if prefix else not key.startswith(scopes))]
            path = AsyncLog(self._space, *owner).path
            texts = AsyncTexts(self._access, f"{path}parts/")
            fields = {
                key[len(prefix) :]: texts.add(json_of(to_jsonable_python(state[key], fallback=str)), 4_000)
                for key in keys
            }
            if fields:
                await texts.write([])
                operations.append({"key": f"{path}state", "type": "record", "op": "set", "fields": fields})
        return operations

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
        if not await self._log(names).append([created], once="created", also=await self._changes(names, state or {})):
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
        await log.append([item], once=json_of(item), also=await self._changes(names, delta))
        session.last_update_time = event.timestamp
        return await super().append_event(session, event)
