"""LangGraph: `SkeinSaver` stores a graph's checkpoints in a space, and `SkeinStore` its memories."""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import islice, pairwise
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from .asynchronous import awaited, iterated
from .http import SkeinError
from .snapshots import CheckpointRef, Serialized, Snapshot, Snapshots
from .versions import check_framework

check_framework("langgraph")

from langgraph.checkpoint.base import (  # noqa: E402
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    CheckpointTuple,
    get_checkpoint_metadata,
)

from .langgraph_store import SkeinStore  # noqa: E402
from .langgraph_turns import atake_turn, take_turn  # noqa: E402

_large = re.compile(rb"[\xc6\xdb](\x00[^\x00]..)", re.DOTALL)
"""Matches the msgpack header (type and length) of a binary or string value of at least 65,536 bytes."""

if TYPE_CHECKING:
    from langchain_core.runnables import RunnableConfig
    from langgraph.checkpoint.base import ChannelVersions, Checkpoint, CheckpointMetadata
    from langgraph.checkpoint.serde.base import SerializerProtocol

    from .client import Space

HISTORY_PAGE_SIZE = 100
"""Checkpoints read per page. Untuned."""

__all__ = ["SkeinSaver", "SkeinStore", "atake_turn", "take_turn"]


class SkeinSaver(BaseCheckpointSaver[int]):
    """With `keep`, old checkpoints are pruned: a thread retains at least `keep`, and usually at most twice that."""

    def __init__(self, space: Space, *, keep: int | None = None, serde: SerializerProtocol | None = None) -> None:
        super().__init__(serde=serde)
        self.snapshots = Snapshots(space)
        self._keep = keep

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        names = config["configurable"]
        path, id = (names["thread_id"], names.get("checkpoint_ns", "")), names.get("checkpoint_id")
        # If the newest checkpoint is deleted during the read, fall back to the next one.
        found = [self.snapshots.get(*path, id)] if id else self.snapshots.list(*path, page_size=1)
        return next((loaded for candidate in found if candidate and (loaded := self._tuple(candidate))), None)

    def get_delta_channel_history(self, *, config: RunnableConfig, channels: Sequence[str]) -> Mapping[str, Any]:
        """
        LangGraph treats a missing ancestor as the start of the thread. This override instead fails with
        `checkpoint_incomplete` if a channel needs the ancestor.
        """
        child: CheckpointTuple | None = None
        remaining = set(channels)

        def get_tuple(config: RunnableConfig) -> CheckpointTuple | None:
            nonlocal child
            found = self.get_tuple(config)
            if found is not None:
                remaining.difference_update(found.checkpoint["channel_values"])
            elif child is not None:
                _check_not_rebuilt(child, remaining)
            child = found
            return found

        reader: Any = SimpleNamespace(get_tuple=get_tuple)
        return BaseCheckpointSaver.get_delta_channel_history(reader, config=config, channels=channels)

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        names = config["configurable"] if config else {}
        thread, namespace, id = (names.get(name) for name in ("thread_id", "checkpoint_ns", "checkpoint_id"))
        end = before["configurable"].get("checkpoint_id") if before else None
        path = [] if thread is None else [thread] if namespace is None else [thread, namespace]

        def is_selected(snapshot: Snapshot) -> bool:
            found, metadata = snapshot.ref.id, _metadata_of(snapshot)
            is_between = (not id or id == found) and (not end or found < end)
            return is_between and all(metadata.get(name) == selected for name, selected in (filter or {}).items())

        batch_size = min(HISTORY_PAGE_SIZE, HISTORY_PAGE_SIZE if limit is None else limit)
        selected = (snapshot for snapshot in self.snapshots.list(*path, page_size=batch_size) if is_selected(snapshot))
        loaded = (self._tuple(*found) for found in self.snapshots.with_results(selected, batch_size))
        yield from islice((candidate for candidate in loaded if candidate is not None), limit)

    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        names = config["configurable"]
        ref = CheckpointRef(names["thread_id"], names.get("checkpoint_ns", ""), checkpoint["id"])
        rest = {name: value for name, value in checkpoint.items() if name != "channel_values"}
        values = {name: partial(self._dump, value) for name, value in checkpoint["channel_values"].items()}
        metadata_json = ["json", json.dumps(get_checkpoint_metadata(config, metadata))]
        state = {"checkpoint": self._dump(rest), "metadata": metadata_json}
        # An input checkpoint is always followed by that of the first step.
        is_input = metadata.get("source") == "input"
        self.snapshots.put(ref, names.get("checkpoint_id"), state, values, new_versions, is_input)
        if self._keep is not None and metadata.get("step", 0) % self._keep == 0:
            self._prune(ref.thread, self._keep)
        return _config_of(ref)

    def put_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        names = config["configurable"]
        ref = CheckpointRef(names["thread_id"], names.get("checkpoint_ns", ""), names["checkpoint_id"])
        results = [(WRITES_IDX_MAP.get(name, at), name, self._dump(value)) for at, (name, value) in enumerate(writes)]
        self.snapshots.add_results(ref, task_id, task_path, results)

    def delete_thread(self, thread_id: str) -> None:
        self.snapshots.delete(thread_id)

    def prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        if strategy not in ("keep_latest", "delete"):
            raise ValueError(f"strategy must be keep_latest or delete, not {strategy!r}")
        for thread in thread_ids:
            self.snapshots.delete(thread) if strategy == "delete" else self._prune(thread, 1)

    def _prune(self, thread: str, keep: int) -> None:
        # A delta channel is rebuilt from the checkpoints since its last full value.
        self.snapshots.prune(
            thread, keep, lambda snapshot: _metadata_of(snapshot).get("counters_since_delta_snapshot", ())
        )

    def _tuple(self, snapshot: Snapshot, rows: Sequence[Any] | None = None) -> CheckpointTuple | None:
        try:
            values, results = self.snapshots.load(snapshot), self.snapshots.results(snapshot.ref, rows)
        except SkeinError as error:
            if error.code != "not_found":
                raise
            self.snapshots.check_deleted(snapshot.row)
            return None
        ref, parent = snapshot.ref, snapshot.parent
        checkpoint = self._load(snapshot.state["checkpoint"])
        checkpoint["channel_values"] = {name: self._load(value) for name, value in values.items()}
        writes = [(task, name, self._load(value)) for _, task, _, name, value in results]
        before = _config_of(ref._replace(id=parent)) if parent else None
        return CheckpointTuple(_config_of(ref), checkpoint, _metadata_of(snapshot), before, writes)

    def _dump(self, value: Any) -> Serialized:
        kind, content = self.serde.dumps_typed(value)
        return kind, _base64_of(kind, content)

    def _load(self, value: Serialized) -> Any:
        return self.serde.loads_typed((value[0], b64decode(value[1])))

    aget_tuple = awaited(get_tuple)
    aget_delta_channel_history = awaited(get_delta_channel_history)
    alist = iterated(list)
    aput = awaited(put)
    aput_writes = awaited(put_writes)
    adelete_thread = awaited(delete_thread)
    aprune = awaited(prune)


def _base64_of(kind: str, content: bytes) -> str:
    """
    Encodes a value as base64, restarting the encoding at each large string or file, which is delimited by spaces
    (decoders skip them). A file then splits into the same pieces in an input, a result and the state.
    """
    if kind == "msgpack" and content[0] >> 4 in (8, 9) and (found := _large.search(content)):
        # Base64 encodes groups of three bytes. Align the file by widening the length of the outermost map or array,
        # which may take 0, 2 or 4 bytes.
        size = -found.end() % 3 * 4 % 6
        if size > 0:
            code = 0xDC + (content[0] < 0x90) * 2 + size // 4
            content = bytes([code]) + (content[0] % 16).to_bytes(size, "big") + content[1:]
    offsets = [0]
    while kind == "msgpack" and (found := _large.search(content, offsets[-1])):
        offsets += [found.end(), min(found.end() + int.from_bytes(found[1], "big"), len(content))]
    offsets = [offset - offset % 3 for offset in ([0, 0, len(content)] if kind == "bytes" else offsets)]
    return b" ".join(b64encode(content[start:end]) for start, end in pairwise([*offsets, len(content)])).decode()


def _check_not_rebuilt(child: CheckpointTuple, channels: set[str]) -> None:
    """
    Fails if a channel is rebuilt from the deleted parent of `child`. A channel without a counter started after that
    parent.
    """
    channel = min(channels.intersection(child.metadata.get("counters_since_delta_snapshot", ())), default=None)
    if channel is None:
        return
    names = child.config["configurable"]
    thread, namespace, id = names["thread_id"], names["checkpoint_ns"], names["checkpoint_id"]
    detail = f"channel {channel} of thread {thread} is rebuilt from checkpoints before {id}, which were deleted"
    details = {"thread": thread, "namespace": namespace, "id": id, "channel": channel}
    raise SkeinError(410, {"code": "checkpoint_incomplete", "detail": detail, "details": details})


def _metadata_of(snapshot: Snapshot) -> Any:
    return json.loads(snapshot.state["metadata"][1])


def _config_of(ref: CheckpointRef) -> RunnableConfig:
    names = {"thread_id": ref.thread, "checkpoint_ns": ref.namespace, "checkpoint_id": ref.id}
    return {"configurable": names}
