"""Warnings that point at the application's line, however deep in this package they arise."""

import inspect
import warnings
from collections.abc import Iterable


def warn(message: str, category: type[Warning] = UserWarning) -> None:
    frame, level = inspect.currentframe(), 1
    while frame is not None and frame.f_globals.get("__name__", "").startswith("skein_client."):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, category, stacklevel=level)


def warn_of_missing_fields(fields: Iterable[str] | None) -> None:
    for field in fields or ():
        dots = ". Dots select nested fields, so a query cannot find a field with a dot in its name"
        warn(f"no examined record has the field {field}; check its spelling{dots if '.' in field else ''}")
