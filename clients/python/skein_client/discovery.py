"""
Finds the nodes of the current user. The result is always a Unix socket, never a port that the caller did not name,
because any user of the host can listen on a port. `src/node/storage/own-nodes.ts` writes the files that are read here.
"""

from __future__ import annotations

import json
import os
import socket
from contextlib import suppress
from pathlib import Path
from shutil import which
from subprocess import run
from urllib.parse import urlsplit

_DEFAULT_URL = "http://127.0.0.1:7401"
_LOCAL_HOSTS = ("localhost", "0.0.0.0", "::", "::1")


def default_address() -> str:
    """Asks the `skein` command for its node. Without that command, looks for a node that is already running."""
    if command := which("skein"):
        process = run([command, "status", "--json"], capture_output=True, text=True, check=False)
        with suppress(ValueError):
            response = json.loads(process.stdout)
            if "message" in response:
                raise ConnectionError(f"{response['code']}: {response['message']}")
            if address := response.get("process", {}).get("address"):
                return str(address)
    if named := os.environ.get("SKEIN_DIR"):
        return _socket_address(Path(named).absolute())
    home = Path.home() / ".skein"
    return _socket_address(home if _is_serving(home) else _own_node_dir(_DEFAULT_URL) or home)


def prefer_own_socket(address: str) -> str:
    """Returns the socket of this user's running node at `address`. Any other address is returned unchanged."""
    directory = _own_node_dir(address)
    return address if directory is None else _socket_address(directory)


def _own_node_dir(address: str) -> Path | None:
    # RuntimeError means that the user has no home directory.
    with suppress(OSError, ValueError, KeyError, RuntimeError):
        name = _entry_name(address)
        directory = Path((Path.home() / ".skein-nodes" / name).read_text("utf-8").strip())
        owner_file = directory / "owner.json"
        # The entry outlives its node. If the directory was in /tmp and is gone, another user may have created it again.
        if hasattr(os, "geteuid") and owner_file.lstat().st_uid != os.geteuid():
            return None
        owner = json.loads(owner_file.read_text("utf-8"))
        if _entry_name(owner["http"]) == name and _is_serving(directory):
            return directory
    return None


def _entry_name(address: str) -> str:
    parts = urlsplit(address)
    return f"{'127.0.0.1' if parts.hostname in _LOCAL_HOSTS else parts.hostname}-{parts.port}"


def _is_serving(directory: Path) -> bool:
    if not hasattr(socket, "AF_UNIX"):
        return False
    with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.connect(str(directory / "node.sock"))
        return True
    return False


def _socket_address(directory: Path) -> str:
    return f"unix:{directory / 'node.sock'}"
