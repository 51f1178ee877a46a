"""The ids of memories, and the names of their subjects."""

import re
from base64 import urlsafe_b64encode
from collections.abc import Sequence
from hashlib import sha256

_MAX_LABEL_BYTES = 80
"""A longer label is replaced by its digest in an id."""


def name_of(labels: Sequence[str]) -> str:
    """Encodes `("a", "b/c")` as `a/b%2Fc`. A literal `%2F` in a label is escaped with one more `25`."""
    return "/".join(re.sub(r"%((?:25)*)2F", r"%25\g<1>2F", label).replace("/", "%2F") for label in labels)


def labels_of(name: str) -> tuple[str, ...]:
    def decoded(found: re.Match[str]) -> str:
        return f"%{found[1][2:]}2F" if found[1] else "/"

    return tuple(re.sub(r"%((?:25)*)2F", decoded, label) for label in name.split("/"))


def id_of(about: str, key: str) -> str:
    """Returns the id of a memory, as `entryOf` does in `packages/memory/storage-layout.ts`."""

    def encoded(label: str) -> str:
        name = label.replace("%", "%25").replace("/", "%2F").replace("#", "%23") or "#"
        if len(name.encode(errors="replace")) <= _MAX_LABEL_BYTES:
            return name
        return "#" + urlsafe_b64encode(sha256(label.encode(errors="replace")).digest()).decode()[:22]

    return f"memory/{'/'.join(map(encoded, labels_of(about)))}//{encoded(key)}"
