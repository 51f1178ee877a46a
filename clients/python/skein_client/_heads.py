"""
The head of a conversation that can fork: one register that names the end of the branch that goes on. Each write names
the value that it follows. A write that follows another than the visible value becomes its rival, as writes on two sides
of a partition do. A fork is therefore one `field` conflict, and a pick selects the branch.
"""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any

from ._values import Value, omit_none

LINE_CHARACTERS = 200
EXCERPT_BYTES = 2_500
"""With these lengths, a head stays below `limits.conflictValueBytes`."""


def heads_in(entry: Mapping[str, Any] | None) -> list[Any]:
    """Returns the head of each branch that is not decided yet, the visible one first."""
    return [] if entry is None else [entry["value"], *(rival["value"] for rival in entry.get("concurrent", ()))]


def moving(key: str, head: Value, follows: str | None) -> Mapping[str, Value]:
    """Returns the write of a head that follows the one with the id `follows`, or else the visible one."""
    # After a write without `replaces`, a read would report only one of the other branches.
    replaces = {} if follows is None else {"id": follows}
    return omit_none(key=key, type="register", op="set", value=head, replaces=replaces)


def drop_oldest(items: dict[Any, Any], max_size: int) -> None:
    if len(items) > max_size:
        # Copying the keys is one step, whatever other threads do. Drop a tenth, so that it is rare.
        for key in list(items)[: 1 + max_size // 10]:
            items.pop(key, None)


def excerpt_of(messages: Sequence[Any]) -> list[str]:
    """Returns a line for each of the last messages, as many as fit. A message may be any value."""
    lines: list[str] = []
    free_bytes = EXCERPT_BYTES
    for message in reversed(messages):
        text = text_of(message)
        line = f"{text[: LINE_CHARACTERS - 1]}…" if len(text) > LINE_CHARACTERS else text
        encoded = line.encode(errors="replace")
        # A line also takes its quotes and a comma.
        if (free_bytes := free_bytes - len(encoded) - 3) < 0:
            break
        lines.append(encoded.decode())
    return lines[::-1]


def text_of(message: Any, depth: int = 0) -> str:
    """Returns the start of a message as text. It reads only as much of a large value as a line can show."""
    if isinstance(message, str):
        return message[: LINE_CHARACTERS + 1]
    if message is None or isinstance(message, (int, float)):
        return str(message)
    if depth > 3:
        return "…"
    untyped: Any = message
    if isinstance(message, (list, tuple)):
        return " ".join(text_of(item, depth + 1) for item in untyped[:8])
    fields: Mapping[Any, Any] = untyped if isinstance(message, dict) else getattr(untyped, "__dict__", {})
    if "content" in fields:
        text = text_of(fields["content"], depth + 1) or text_of(fields.get("tool_calls", ""), depth + 1)
        return f"{text_of(fields.get('role') or fields.get('type', 'message'), depth + 1)}: {text}"
    if isinstance(fields.get("text"), str):
        return text_of(fields["text"])
    return " ".join(f"{name}={text_of(value, depth + 1)}" for name, value in islice(fields.items(), 8)) or "…"
