"""
Real nodes for tests: the pytest fixtures `skein_node` and `skein_cluster`, which pytest finds by itself.
See docs/guide/cluster-tests.md.
"""

import json
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from typing import Any, Literal

import pytest

from ._command import find_command, install_advice
from ._connect import connect
from ._errors import ClosedError, error_of
from ._sync.client import Client
from ._values import omit_none

__all__ = ["Cluster", "skein_cluster", "skein_node"]


class Cluster:
    """
    Nodes in processes of their own, which are identified by their indexes. `skein cluster` runs them, and removes them
    when its input ends, so they do not outlive a test that is killed.
    """

    def __init__(self, count: int, *, args: Sequence[str] = ()) -> None:
        """Starts the nodes, and returns once each is linked to all others. `args` are passed to every `skein up`."""
        command = find_command()
        if command is None:
            raise error_of("peer_unreachable", f"cannot start a node: {install_advice()}")
        self._lock = threading.Lock()
        self._last_id = 0
        self._process = subprocess.Popen(
            [command, "cluster", str(count), "--json", *(f"--arg={arg}" for arg in args)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            encoding="utf-8",
            # Ctrl-C in a debugger must not stop the nodes.
            start_new_session=True,
        )
        self.nodes: list[Client] = []
        """A client of each node, which writes as `agent-0`, `agent-1` and so on. It reconnects after `restart`."""
        try:
            self.addresses: list[str] = self._response(None)["nodes"]
            """The address of each node, for `connect`, `connect_async` or SKEIN_NODE."""
            for index, address in enumerate(self.addresses):
                self.nodes.append(connect(address, agent=f"agent-{index}"))
        except BaseException:
            self.close()
            raise

    def partition(
        self, *groups: Sequence[int], one_way: bool = False, mode: Literal["blackhole", "reset"] = "blackhole"
    ) -> None:
        """Blocks the traffic between the groups. A single group is separated from all other nodes."""
        self._call("partition", *groups, {"oneWay": one_way, "mode": mode})

    def heal(self) -> None:
        """Ends all partitions. Delays stay in force, and nodes that are down stay down."""
        self._call("heal")

    def delay(
        self, delay_ms: float, *, from_: Sequence[int] | None = None, to: Sequence[int] | None = None, jitter_ms: float = 0
    ) -> None:
        """Sets the one-way delay between nodes. `delay(0)` removes it."""
        self._call("delay", delay_ms, omit_none(**{"from": from_, "to": to, "jitterMs": jitter_ms}))

    def kill(self, index: int) -> None:
        """Crashes a node with SIGKILL. Its data directory is kept for `restart`."""
        self._call("kill", index)

    def stop(self, index: int) -> None:
        """Shuts a node down gracefully."""
        self._call("stop", index)

    def restart(self, index: int) -> None:
        """Starts a node from its data directory. A running node is first stopped gracefully."""
        self._call("restart", index)

    def converged(self, *, nodes: Sequence[int] | None = None, timeout_ms: int | None = None) -> None:
        """
        Waits until the running nodes are equal, and have evaluated their conflicts. After the timeout, 30 s by default,
        raises `ReplicationTimeoutError`, which lists the keys and values that differ.
        """
        self._call("converged", omit_none(nodes=nodes, timeoutMs=timeout_ms))

    def close(self) -> None:
        """Ends the nodes, and removes their data. The fixtures call it after the test."""
        for client in self.nodes:
            client.close(timeout_ms=0)
        # Closing the input would not be enough, because a forked child of the test may have it open too.
        with suppress(ClosedError):
            self._call("close")
        with suppress(BrokenPipeError), self._process:
            self._process.terminate()

    def _call(self, method: str, *args: object) -> None:
        with self._lock:
            self._last_id += 1
            request = json.dumps({"id": self._last_id, "method": method, "args": args}, default=list)
            try:
                print(request, file=self._process.stdin, flush=True)
            except (BrokenPipeError, ValueError):
                raise error_of("closed", "the cluster is closed") from None
            self._response(self._last_id)

    def _response(self, request_id: int | None) -> dict[str, Any]:
        """Skips the responses to calls that were interrupted, for example by the timeout of a test."""
        for line in self._process.stdout or ():
            response: dict[str, Any] = json.loads(line)
            if response.get("id") != request_id:
                continue
            if "code" in response:
                raise error_of(response["code"], response["message"])
            return response
        raise error_of("closed", f"`skein cluster` exited with {self._process.wait()}: see its standard error")


@pytest.fixture
def skein_cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Cluster]]:
    """Starts a cluster for this test: `fleet = skein_cluster(3)`. A plain `connect()` then reaches its node 0."""
    with ExitStack() as cleanup:

        def start(count: int, *, args: Sequence[str] = ()) -> Cluster:
            monkeypatch.delenv("SKEIN_TOKEN", raising=False)
            cluster = Cluster(count, args=args)
            cleanup.callback(cluster.close)
            # The code under test must not write to the developer's own node.
            monkeypatch.setenv("SKEIN_NODE", cluster.addresses[0])
            return cluster

        yield start


@pytest.fixture
def skein_node(skein_cluster: Callable[..., Cluster]) -> Client:
    """A client of a new, empty node. A plain `connect()` reaches the same node, also in a subprocess."""
    return skein_cluster(1).nodes[0]
