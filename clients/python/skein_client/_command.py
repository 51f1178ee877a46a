"""Finds the `skein` command, or says how to install it."""

import json
import shlex
import sysconfig
from pathlib import Path
from shutil import which
from urllib.parse import unquote, urlsplit


def find_command() -> str | None:
    """Prefers the command of this virtual environment, which need not be activated."""
    return which("skein", path=sysconfig.get_path("scripts")) or which("skein")


def install_advice() -> str:
    """Advises the node from the same source as this client: an index, a directory of wheels, or a clone."""
    source = _local_source()
    if source is None:
        command = "pip install 'skein-client[node]'"
    elif source.is_dir():
        clone = shlex.quote(str(source.parent.parent))
        command = f"npm run build:wheels --prefix {clone} && pip install {clone}/dist/*.whl"
    else:
        command = f"pip install --find-links {shlex.quote(str(source.parent))} 'skein-client[node]'"
    return f"install the `skein` command with `{command}`"


def _local_source() -> Path | None:
    """Returns the file or the directory from which this package was installed (PEP 610), or from which it runs."""
    # This import is slow, and only an error needs it.
    from importlib.metadata import PackageNotFoundError, distribution

    try:
        origin = distribution("skein-client").read_text("direct_url.json")
    except PackageNotFoundError:
        return Path(__file__).parent.parent
    url = urlsplit(str(json.loads(origin)["url"]) if origin else "")
    return Path(unquote(url.path)) if url.scheme == "file" else None
