"""Checks framework versions against the supported ranges, which are the extras in this package's metadata."""

import re
from importlib.metadata import PackageNotFoundError, requires, version


def check_framework(extra: str) -> None:
    """Raises `ImportError` if the framework is missing, or its version is outside the supported range."""
    try:
        requirements = requires("skein-client") or []
    except PackageNotFoundError:
        return  # Running from a checkout.
    for requirement in requirements:
        match = re.fullmatch(r"(\S+)>=([\d.]+),<([\d.]+) ?; extra == \"(.+)\"", requirement)
        if match is None or match[4] != extra:
            continue
        name, minimum, end = match[1], match[2], match[3]
        advice = f"Run: pip install 'skein-client[{extra}]'"
        try:
            installed = version(name)
        except PackageNotFoundError:
            raise ImportError(f"{name} is not installed. {advice}") from None
        if not _numbers(minimum) <= _numbers(installed) < _numbers(end):
            raise ImportError(
                f"{name} {installed} is installed, and skein-client needs {minimum} or newer, below {end}. {advice}"
            )


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:3]]
