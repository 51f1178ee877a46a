"""
Stores the long texts that the fields of a record refer to, and deletes each when no value of the record refers to it
any more. `packages/frameworks/long-values.ts` is the same in TypeScript, and `docs/internals/conversations.md` has the
entries and the reasoning.
"""

import time
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from math import inf
from uuid import uuid4

from .._errors import ForbiddenError, SkeinError, error_of
from .._scope import Scope
from .._texts import DELETIONS_PER_TRANSACTION
from .._values import Value
from .access import AsyncAccess
from .texts import AsyncTexts, Operation, deletion, read_text, setting, transact

INVENTORY_PREFIX = "long/"
"""Precedes a record's key in that of its inventory: the set of its texts' digests, and of the uploads in progress."""
ABANDONED_AFTER_MS = 86_400_000
"""An upload that began this long ago has lost its writer."""
SWEEP_INTERVAL_S = 600
"""How often one object looks for the garbage of other records, such as those that have expired."""
BARRIER_MS = 2_000
"""How long a collection or a refresh waits for the members that appear alive."""


class AsyncLongValues:
    """
    Serves the records under `prefix`. `parts_of` maps a record's key to the prefix of its texts' entries, and
    `digest_in` returns the digest of the text to which the value of a field refers.
    """

    def __init__(
        self, scope: Scope, prefix: str, parts_of: Callable[[str], str], digest_in: Callable[[Value], str | None]
    ) -> None:
        # A piece must outlive the value that refers to it, whatever time to live the space gives to writes.
        settings = {name: value for name, value in scope.settings.items() if name != "ttlMs"}
        self._access = AsyncAccess(Scope(scope.core, scope.space, scope.definition, settings))
        self._prefix = prefix
        self._parts_of = parts_of
        self._digest_in = digest_in
        self._swept_at = -inf

    async def read(self, key: str, digest: str) -> str:
        """Raises `NotFoundError` if the text was deleted, because the value that referred to it has been replaced."""
        try:
            pieces = await self._access.get(self._parts_of(key) + digest, "register")
        except ForbiddenError as error:
            raise self._explained(error, key) from None
        if pieces is None:
            raise error_of("not_found", f"a long value of {key} was deleted")
        return await read_text(self._access, f"{self._parts_of(key)}{digest}/", pieces["value"])

    @asynccontextmanager
    async def writing(self, records: Mapping[str, Mapping[str, str]]) -> AsyncGenerator[None]:
        """
        Stores the texts of each record, which are given by digest. The block writes or deletes the records. The texts
        that they no longer need are then deleted.
        """
        uploads = [
            (key, digest, await self._upload(key, digest, text))
            for key, texts in records.items()
            for digest, text in texts.items()
        ]
        yield
        # The records are written, so a failure must not reach the caller. A later collection makes up for it.
        with suppress(SkeinError):
            for key, digest, upload in uploads:
                await transact(self._access, [_change(key, "remove", upload, digest), _change(key, "add", digest)])
            for key in records:
                with suppress(SkeinError):
                    await self._collect(key)
            # Only uploads add garbage, so only they sweep.
            if uploads and time.monotonic() - self._swept_at >= SWEEP_INTERVAL_S:
                self._swept_at = time.monotonic()
                async for entry in self._access.entries(INVENTORY_PREFIX + self._prefix):
                    with suppress(SkeinError):
                        await self._collect(entry["key"].removeprefix(INVENTORY_PREFIX))

    async def _upload(self, key: str, digest: str, text: str) -> str:
        """Writes every entry anew, even if it exists, because only a new write survives a concurrent collection."""
        upload = f"{digest} {time.time_ns() // 1_000_000} {uuid4()}"
        list_key = self._parts_of(key) + digest
        texts = AsyncTexts(self._access, f"{list_key}/", is_anew=True)
        pieces = texts.add(text, 0)
        try:
            await transact(self._access, [_change(key, "add", upload), deletion(list_key), setting(list_key, pieces)])
        except ForbiddenError as error:
            raise self._explained(error, key) from None
        await texts.write([])
        return upload

    def _explained(self, error: ForbiddenError, key: str) -> SkeinError:
        needed = f"{INVENTORY_PREFIX}{key} and {self._parts_of(key)}"
        advice = f"a large value is stored in pieces, so the token also needs prefixes that cover {needed}"
        return error_of("forbidden", f"{error.message}: {advice}", error.details)

    async def _collect(self, key: str) -> None:
        inventory = await self._access.get(INVENTORY_PREFIX + key, "set")
        if inventory is None:
            return
        elements = {element: element.partition(" ")[0] for element in inventory["value"] if isinstance(element, str)}
        uploading = {digest for element, digest in elements.items() if _is_in_progress(element)}
        unused = await self._unused(key, set(elements.values()) - uploading)
        # An absent member may have picked a value that is gone here. After the barrier, its decision has arrived.
        if not unused or (await self._access.request("barrier", timeoutMs=BARRIER_MS))["missing"]:
            return
        if not (unused := await self._unused(key, unused)):
            return
        # An upload that this node has seen since has changed the inventory. One that it has not seen survives.
        access = AsyncAccess(self._access.scope.with_settings({"local": True}))
        unchanged = {INVENTORY_PREFIX + key: inventory["version"]}
        lists = [self._parts_of(key) + digest for digest in unused]
        for list_key in lists:
            entry = await access.get(list_key, "register")
            deletions = [deletion(f"{list_key}/{piece}") for piece in set(entry["value"] if entry else ())]
            for start in range(0, len(deletions), DELETIONS_PER_TRANSACTION):
                await transact(access, deletions[start : start + DELETIONS_PER_TRANSACTION], unchanged)
        removed = [element for element, digest in elements.items() if digest in unused]
        await transact(access, [*map(deletion, lists), _change(key, "remove", *removed)], unchanged)

    async def _unused(self, key: str, digests: set[str]) -> set[str]:
        """Selects the texts to which no value refers, visible or hidden. An open conflict may show any earlier one."""
        record = await self._access.get(key, "record", siblings=True) if digests else None
        if record is None:
            return digests
        if record.get("conflicts"):
            return set()
        return digests - {self._digest_in(sibling["value"]) for sibling in record["siblings"]}


def _change(key: str, operation: str, *elements: str) -> Operation:
    return {"key": INVENTORY_PREFIX + key, "type": "set", "op": operation, "values": elements}


def _is_in_progress(element: str) -> bool:
    began_ms = element.partition(" ")[2].partition(" ")[0]
    return began_ms.isdecimal() and time.time() * 1000 - int(began_ms) < ABANDONED_AFTER_MS
