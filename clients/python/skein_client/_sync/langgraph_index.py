# Generated from _async/langgraph_index.py by `npm run docs`. Do not edit.
"""
Semantic search with the application's own embedding model. The embeddings of an item are stored in its memory, each
under the digest of its text. An embedding of an earlier or a rival value is therefore never used.
"""

import struct
from collections.abc import Callable, Mapping, Sequence
from hashlib import sha256
from math import hypot
from operator import mul
from typing import Any, NamedTuple

from langgraph.store.base import get_text_at_path

from . import driver

Embeddings = dict[str, bytes]
"""By name, embeddings as little-endian floats of 32 bits."""

MAX_STORED_BYTES = 200_000
"""Maximum bytes of the embeddings that are stored with an item: 32 of 1,536 dimensions. Each search computes the rest."""
_OVERHEAD_BYTES = 64
"""What an embedding takes beside its floats."""


class Indexed(NamedTuple):
    value: Mapping[str, Any]
    fields: Sequence[str] | None
    """The paths that the item's put has selected."""
    stored: Mapping[str, Any]


class ItemIndex:
    def __init__(
        self,
        fields: Sequence[str],
        embed_documents: Callable[[list[str]], driver.MaybeAwaitable[list[list[float]]]],
        embed_query: Callable[[str], driver.MaybeAwaitable[list[float]]],
    ) -> None:
        self.fields = fields
        self._embed_documents = embed_documents
        self._embed_query = embed_query

    def embed(self, items: Sequence[Indexed], dimensions: int = 0) -> list[Embeddings]:
        """Returns the embeddings of each item. It calls the model once, for the texts with none of these dimensions."""
        missing: dict[str, str] = {}
        found: list[dict[str, bytes | None]] = []
        for value, fields, stored in items:
            found.append({})
            for path in self.fields if fields is None else fields:
                for text in get_text_at_path(value, path):
                    name = sha256(text.encode(errors="replace")).hexdigest()[:32]
                    vector = stored.get(name)
                    if isinstance(vector, bytes) and len(vector) == 4 * dimensions:
                        found[-1][name] = vector
                    else:
                        found[-1][name], missing[name] = None, text
        vectors: list[list[float]] = []
        if missing:
            vectors = driver.result_of(self._embed_documents([*missing.values()]))
        if len(vectors) != len(missing):
            raise ValueError(f"the embedding model returned {len(vectors)} embeddings for {len(missing)} texts")
        computed = {name: struct.pack(f"<{len(each)}f", *each) for name, each in zip(missing, vectors, strict=True)}
        return [{name: vector or computed[name] for name, vector in of_item.items()} for of_item in found]

    def score(self, query: str, items: Sequence[Indexed]) -> list[tuple[float | None, Embeddings]]:
        """Scores each item by the cosine of its nearest embedding. An item without embeddings has no score."""
        embedded: list[float] = driver.result_of(self._embed_query(query))
        length = hypot(*embedded) or 1
        unit = [float(number) / length for number in embedded]
        return [
            (max((_cosine(unit, vector) for vector in embeddings.values()), default=None), embeddings)
            for embeddings in self.embed(items, len(unit))
        ]


def storable(embeddings: Embeddings) -> Embeddings:
    """Returns the embeddings that fit into a memory."""
    largest = max(map(len, embeddings.values()), default=0) + _OVERHEAD_BYTES
    return dict([*embeddings.items()][: MAX_STORED_BYTES // largest])


def _cosine(unit: Sequence[float], packed: bytes) -> float:
    if len(packed) != 4 * len(unit):
        raise ValueError(
            f"the embedding of the query has {len(unit)} dimensions, but that of a text {len(packed) // 4}"
        )
    vector: tuple[float, ...] = struct.unpack(f"<{len(unit)}f", packed)
    return float(sum(map(mul, unit, vector))) / (hypot(*vector) or 1)
