"""The blocking handles. Only `driver` is written by hand: the other modules are generated from those in `_async`."""
