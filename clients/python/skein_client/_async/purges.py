"""Purges of entries, and of conversations with the tasks that quote them."""

from __future__ import annotations

from collections.abc import Sequence

from .. import types
from .._scope import PurgeOptions
from .access import AsyncAccess
from .handles import history_of


async def purge(
    access: AsyncAccess, keys: Sequence[str], prefixes: Sequence[str], options: PurgeOptions
) -> types.PurgeResult:
    # A string is a sequence too, and each of its characters would be a prefix.
    if isinstance(keys, str) or isinstance(prefixes, str):
        raise TypeError("keys and prefixes must be lists of strings")
    for name in options.keys() - PurgeOptions.__annotations__.keys():
        raise TypeError(f"unexpected keyword argument {name!r}: the options are dry_run, force and timeout_ms")
    response = await access.request(
        "purgeAll",
        keys=[*keys],
        prefixes=[*prefixes],
        dryRun=options.get("dry_run"),
        force=options.get("force"),
        timeoutMs=options.get("timeout_ms"),
        agent=access.scope.agent,
        reason=access.scope.settings.get("reason"),
    )
    return types.PurgeResult(response)


def turns_key(lock: str) -> str:
    """Returns the key of the set with the ids of all turns that have asked for this lock, and of their questions."""
    return f"{lock}s"


async def turn_task_keys(access: AsyncAccess, lock: str) -> list[str]:
    """Returns the keys of the tasks that quote the conversation whose turns take this lock."""
    listed = await access.get(turns_key(lock), "set")
    ids: list[object] = [] if listed is None else listed["value"]
    # If the conversation was deleted, or written by 0.7, only the history of the lock names its turns.
    holders = [change.value for item in await history_of(access, lock) for change in item.changes]
    keys = {f".skein/task/{id}" for id in (*ids, *holders) if isinstance(id, str)}
    return [key for key in keys if await access.get(key, None) is not None]
