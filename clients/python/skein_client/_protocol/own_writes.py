"""What a client must know of its earlier writes when it uses another node. All its streams share this."""

import re
import time
from collections.abc import Iterable, Mapping, Sequence
from threading import Lock
from typing import Any

_DOT = re.compile(r"([0-9A-Za-z]+)-([0-9a-z]+)")
_MAX_SPACES = 10_000
"""The client forgets the spaces to which it wrote least recently, whose writes have had the most time to replicate."""


class OwnWrites:
    """Thread-safe."""

    def __init__(self) -> None:
        self.lock = Lock()
        self._versions: dict[str, dict[str, tuple[str, float]]] = {}
        """By space and node: a version that covers the writes that the node has acknowledged, and when that was."""
        self._deadlines: dict[tuple[str, str], float] = {}
        """By session and node: until when a write that got no response may still be applied."""

    def acknowledged(self, space: str, node: str, responses: Sequence[Mapping[str, Any]], sent_at: float) -> None:
        """Records the responses to the writes of one request, which was first sent at this time."""
        versions: list[str] = []
        has_changed = False
        # The last write that changed anything depends on all earlier ones.
        for response in reversed(responses):
            if isinstance(version := response.get("version"), str):
                versions.append(version)
            if has_changed := response.get("changed") is True:
                break
        if not versions:
            return
        with self.lock:
            by_node = self._versions[space] = self._versions.pop(space, {})
            earlier, noted_at = by_node.get(node, ("", 0.0))
            # A delta stands for all writes that its node had acknowledged before it was requested. Dropping those also
            # drops the versions of a space that has been deleted and created again.
            if not has_changed or noted_at >= sent_at:
                versions.append(earlier)
            by_node[node] = _join(versions), time.monotonic()
            if len(self._versions) > _MAX_SPACES:
                del self._versions[next(iter(self._versions))]

    def missing(self, space: str, node: str) -> str:
        """Returns a version that covers the writes that this node is not known to have, or "" if there are none."""
        with self.lock:
            return self._missing(space, node)

    def arrived(self, space: str, node: str, version: str) -> None:
        """Records that the node has answered a read that waited for this version."""
        with self.lock:
            if self._missing(space, node) == version:
                versions = (known for known, _ in self._versions[space].values())
                self._versions[space] = {node: (_join(versions), time.monotonic())}

    def forget(self, space: str) -> None:
        with self.lock:
            self._versions.pop(space, None)

    def unanswered(self, session: str, node: str, deadline: float) -> None:
        """Records that a connection was lost, whose writes the node may apply until `deadline`."""
        with self.lock:
            now = time.monotonic()
            self._deadlines[session, node] = max(deadline, self._deadlines.get((session, node), 0))
            self._deadlines = {sender: until for sender, until in self._deadlines.items() if until > now}

    def not_before(self, session: str, node: str) -> float:
        """Returns when no unanswered write can follow a new one. A node itself orders the writes of one session."""
        with self.lock:
            return max((until for sender, until in self._deadlines.items() if sender != (session, node)), default=0)

    def _missing(self, space: str, node: str) -> str:
        return _join(version for other, (version, _) in self._versions.get(space, {}).items() if other != node)


def _join(versions: Iterable[str]) -> str:
    """Returns the least version that covers all. `src/crdt/entry-version.ts` defines the format."""
    heads: dict[str, str] = {}
    for version in versions:
        for origin, seq in _DOT.findall(version.partition("~")[0]):
            if int(seq, 36) >= int(heads.get(origin, "0"), 36):
                heads[origin] = seq
    return "_".join(f"{origin}-{seq}" for origin, seq in sorted(heads.items()))
