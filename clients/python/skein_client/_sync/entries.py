# Generated from _async/entries.py by `npm run docs`. Do not edit.
"""The handles that a space and a transaction both offer, and how the function of a transaction gets them."""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from .._errors import invalid
from .._guidance import Guided
from .._run import Run
from .._scope import Scope
from .._values import JsonForm
from . import driver
from .access import Access, Receipt, TransactionReceipt
from .handles import (
    BudgetHandle,
    ClaimHandle,
    CounterHandle,
    DocHandle,
    FlagHandle,
    ListHandle,
    LogHandle,
    RecordHandle,
    RegisterHandle,
    SetHandle,
    TextHandle,
)
from .transactions import BufferedAccess, commit_when_current, end_run


class Entries(Guided):
    _access: Access

    def register(self, key: str) -> RegisterHandle:
        return RegisterHandle(self._access, key)

    def record(self, key: str) -> RecordHandle:
        return RecordHandle(self._access, key)

    def counter(self, key: str) -> CounterHandle:
        return CounterHandle(self._access, key)

    def set(self, key: str) -> SetHandle:
        """Returns the handle of a set. To write, use `record(key).set(fields)` or `register(key).set(value)`."""
        return SetHandle(self._access, key)

    def flag(self, key: str) -> FlagHandle:
        return FlagHandle(self._access, key)

    def log(self, key: str) -> LogHandle:
        return LogHandle(self._access, key)

    def list(self, key: str) -> ListHandle:
        """Returns the handle of a list. To list the entries of the space, use `entries`."""
        return ListHandle(self._access, key)

    def claim(self, key: str) -> ClaimHandle:
        return ClaimHandle(self._access, key)

    def budget(self, key: str) -> BudgetHandle:
        return BudgetHandle(self._access, key)

    def text(self, key: str) -> TextHandle:
        return TextHandle(self._access, key)

    def doc(self, key: str) -> DocHandle:
        return DocHandle(self._access, key)

    def delete(self, key: str) -> driver.Pending[Receipt]:
        """Deletes an entry, with the values of all types under its key."""
        return self._access.remove(key)

    def run(self, key: str, type: str, operation: str, arguments: Mapping[str, Any]) -> driver.Pending[Receipt]:
        """Runs an operation by its name in docs/reference/types.md."""
        return self._access.run(key, type, operation, arguments)


class Transaction(Entries):
    """The argument of a transaction's function. A write is buffered when it is called, and need not be awaited."""

    def __init__(self, access: BufferedAccess) -> None:
        self._access = access
        self.receipt: TransactionReceipt = access.receipt
        """The receipt of the whole transaction. Like those of its writes, it can be read only after the commit."""

    if not TYPE_CHECKING:  # A type checker would accept these calls.

        def query(self, *arguments, **options):
            raise invalid(
                "a query or a listing cannot be used in a transaction, which would not notice new entries: call it "
                "beforehand, and read the entries that matter again through tx"
            )

        first = count = entries = query


def run_transaction(scope: Scope, work: Callable[[Transaction], object]) -> driver.Pending[Any]:
    """The first run starts at once, so a plain function that only writes sees its variables as they are at the call."""
    if isinstance(scope.settings.get("basedOn"), str):
        raise invalid("based_on must map keys to versions in a transaction, such as {key: version}")
    first, access = _start(scope, work, may_read=True)

    def again() -> Run:
        nonlocal access
        run, access = _start(scope, work, may_read=True)
        return run

    return commit_when_current(scope, first, again, lambda _: access.commit())


def stage_operations(scope: Scope, work: Callable[[Transaction], object]) -> list[JsonForm]:
    """Runs a function that only writes, and returns its operations without sending them."""
    run, _ = _start(scope, work, may_read=False)
    end_run(run)
    return run.writes


def _start(scope: Scope, work: Callable[[Transaction], object], may_read: bool) -> tuple[Run, BufferedAccess]:
    scope.reject_inside_transaction()
    if not callable(work):
        raise invalid("a transaction must be a function, which reads and writes through its argument")
    run = Run(scope.settings.get("basedOn"), guarded=(scope.core, scope.space))
    access = BufferedAccess(scope, run, may_read)
    with run.running():
        run.result = work(Transaction(access))
    return run, access
