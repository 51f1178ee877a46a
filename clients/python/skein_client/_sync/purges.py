# Generated from _async/purges.py by `npm run docs`. Do not edit.
"""Purges of entries, and of conversations with the tasks that quote them."""

from collections.abc import Sequence
from typing import Any

from .._conversations import ConversationPurge
from .._errors import SkeinError
from .._scope import PurgeOptions
from .access import Access
from .handles import history_of


def purge(access: Access, keys: Sequence[str], prefixes: Sequence[str], options: PurgeOptions) -> Any:
    # A string is a sequence too, and each of its characters would be a prefix.
    if isinstance(keys, str) or isinstance(prefixes, str):
        raise TypeError("keys and prefixes must be lists of strings")
    for name in options.keys() - PurgeOptions.__annotations__.keys():
        raise TypeError(f"unexpected keyword argument {name!r}: the options are dry_run, force and timeout_ms")
    return access.request(
        "purgeAll",
        keys=[*keys],
        prefixes=[*prefixes],
        dryRun=options.get("dry_run"),
        force=options.get("force"),
        timeoutMs=options.get("timeout_ms"),
        agent=access.scope.agent,
        reason=access.scope.settings.get("reason"),
    )


def turns_key(lock: str) -> str:
    """Returns the key of the set with the ids of all turns that have asked for this lock, and of their questions."""
    return f"{lock}s"


def purge_conversation(
    access: Access, lock: str, keys: Sequence[str], prefixes: Sequence[str], options: PurgeOptions
) -> ConversationPurge:
    """
    Purges the entries of a conversation, with the turns that take this lock and their questions.

    Any writer of the conversation can list any task as a turn, so a task is erased only if its own record agrees. An
    effect is never erased, because its receipt keeps it from being repeated.
    """
    own: list[str] = []
    spared: list[str] = []
    for id in _listed_tasks(access, lock):
        try:
            task = access.find("task", task=id)
        except SkeinError as error:
            # A forged id must not prevent the purge.
            if error.code == "forbidden":
                spared.append(id)
            elif error.code != "invalid_argument":
                raise
            continue
        if task is None:
            continue
        is_question = id.startswith("question/") and task.get("context") == {"conversation": lock}
        if task.get("kind") != "effect" and (is_question or lock in task.get("conversations", ())):
            own.append(id)
            own.extend(step for step in task.get("steps", ()) if step.startswith(f"skein:question/{id}/"))
        else:
            spared.append(id)
    response = purge(access, [*keys, *(f".skein/task/{id}" for id in own)], prefixes, options)
    return ConversationPurge({**response, "sparedTasks": spared})


def _listed_tasks(access: Access, lock: str) -> list[str]:
    listed = access.get(turns_key(lock), "set")
    ids: list[object] = [] if listed is None else listed["value"]
    # If the conversation was deleted, or written by 0.7, only the history of the lock names its turns.
    holders = [change.value for item in history_of(access, lock) for change in item.changes]
    return sorted({id for id in (*ids, *holders) if isinstance(id, str)})
