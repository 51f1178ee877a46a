"""LangGraph: `SkeinSaver` stores a graph's checkpoints in a space, and `SkeinStore` its memories."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from typing_extensions import Unpack

from ._conversations import ConversationPurge
from ._errors import error_of
from ._scope import PurgeOptions
from .snapshots import AsyncSnapshots, Snapshots
from .versions import check_framework

check_framework("langgraph")

from langgraph.checkpoint.base import BaseCheckpointSaver, CheckpointTuple  # noqa: E402

from ._async.langgraph_checkpoints import AsyncCheckpoints  # noqa: E402
from ._sync.langgraph_checkpoints import Checkpoints  # noqa: E402
from .langgraph_store import SkeinStore  # noqa: E402
from .langgraph_turns import atake_turn, take_turn  # noqa: E402

if TYPE_CHECKING:
    from langchain_core.runnables import RunnableConfig
    from langgraph.checkpoint.base import ChannelVersions, Checkpoint, CheckpointMetadata
    from langgraph.checkpoint.serde.base import SerializerProtocol

    from . import AsyncSpace, Space

__all__ = ["SkeinSaver", "SkeinStore", "atake_turn", "take_turn"]


class SkeinSaver(BaseCheckpointSaver[int]):
    """
    Serves `invoke` and `ainvoke`, with a space of either client. With `keep`, old checkpoints are pruned: a thread
    retains at least `keep`, and usually at most twice that.
    """

    def __init__(
        self, space: Space | AsyncSpace, *, keep: int | None = None, serde: SerializerProtocol | None = None
    ) -> None:
        super().__init__(serde=serde)
        self.snapshots = Snapshots(space)
        self.async_snapshots = AsyncSnapshots(space)
        self._keep = keep

    # LangGraph copies a saver and replaces its `serde` to restrict what is deserialized, so these are not cached.
    @property
    def _blocking(self) -> Checkpoints:
        return Checkpoints(self.snapshots, self.serde, self._keep)

    @property
    def _async(self) -> AsyncCheckpoints:
        return AsyncCheckpoints(self.async_snapshots, self.serde, self._keep)

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return self._blocking.get_tuple(config)

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return await self._async.get_tuple(config)

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        return self._blocking.list(config, filter, before, limit)

    async def alist(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        async for found in self._async.list(config, filter, before, limit):
            yield found

    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        return self._blocking.put(config, checkpoint, metadata, new_versions)

    async def aput(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        return await self._async.put(config, checkpoint, metadata, new_versions)

    def put_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        self._blocking.put_writes(config, writes, task_id, task_path)

    async def aput_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        await self._async.put_writes(config, writes, task_id, task_path)

    def delete_thread(self, thread_id: str) -> None:
        self.snapshots.delete(thread_id)

    async def adelete_thread(self, thread_id: str) -> None:
        await self.async_snapshots.delete(thread_id)

    def purge_thread(self, thread_id: str, **options: Unpack[PurgeOptions]) -> ConversationPurge:
        """Erases the thread and the tasks of its turns from every node. See `Space.purge`."""
        return self.snapshots.purge(thread_id, **options)

    async def apurge_thread(self, thread_id: str, **options: Unpack[PurgeOptions]) -> ConversationPurge:
        return await self.async_snapshots.purge(thread_id, **options)

    def prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        self._blocking.prune(thread_ids, strategy)

    async def aprune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        await self._async.prune(thread_ids, strategy)

    def get_delta_channel_history(self, *, config: RunnableConfig, channels: Sequence[str]) -> Mapping[str, Any]:
        ancestors = _Ancestors(self._blocking, self._async, channels)
        return ancestors.get_delta_channel_history(config=config, channels=channels)

    async def aget_delta_channel_history(self, *, config: RunnableConfig, channels: Sequence[str]) -> Mapping[str, Any]:
        ancestors = _Ancestors(self._blocking, self._async, channels)
        return await ancestors.aget_delta_channel_history(config=config, channels=channels)


class _Ancestors(BaseCheckpointSaver[int]):
    """
    Reads a checkpoint and then its ancestors. LangGraph treats a missing ancestor as the start of the thread. This
    instead fails with `checkpoint_incomplete` if a channel needs the ancestor.
    """

    def __init__(self, blocking: Checkpoints, asynchronous: AsyncCheckpoints, channels: Sequence[str]) -> None:
        super().__init__()
        self._blocking = blocking
        self._async = asynchronous
        self._remaining = set(channels)
        self._child: CheckpointTuple | None = None

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return self._checked(self._blocking.get_ancestor(config))

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return self._checked(await self._async.get_ancestor(config))

    def _checked(self, found: CheckpointTuple | None) -> CheckpointTuple | None:
        if found is not None:
            self._remaining.difference_update(found.checkpoint["channel_values"])
        elif self._child is not None:
            _check_not_rebuilt(self._child, self._remaining)
        self._child = found
        return found


def _check_not_rebuilt(child: CheckpointTuple, channels: set[str]) -> None:
    """
    Fails if a channel is rebuilt from the deleted parent of `child`. A channel without a counter started after that
    parent.
    """
    channel = min(channels.intersection(child.metadata.get("counters_since_delta_snapshot", ())), default=None)
    if channel is None:
        return
    names = child.config.get("configurable", {})
    thread, namespace, id = names["thread_id"], names["checkpoint_ns"], names["checkpoint_id"]
    detail = f"channel {channel} of thread {thread} is rebuilt from checkpoints before {id}, which were deleted"
    details = {"thread": thread, "namespace": namespace, "id": id, "channel": channel}
    raise error_of("checkpoint_incomplete", detail, details)
