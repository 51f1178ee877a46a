"""Tests of the command and the fixtures, for an environment that has both wheels and no other Node.js."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import pytest
from skein_client import ClosedError, InvalidArgumentError, ReplicationTimeoutError, connect


@pytest.fixture
def short_dir():
    """The paths of `tmp_path` are too long for sockets."""
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


def wait_until(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def processes_with(variable):
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if variable.encode() in (process / "environ").read_bytes():
                pids.append(process.name)
    return pids


def test_the_path_has_neither_node_nor_npm():
    assert (shutil.which("node"), shutil.which("npm")) == (None, None)


@pytest.mark.parametrize("sent", [signal.SIGINT, signal.SIGTERM])
def test_signals_reach_the_node(short_dir, sent):
    up = ["skein", "up", "--json", "--dir", short_dir / "data", "--listen", "none", "--http", "none"]
    with subprocess.Popen(up, stdout=subprocess.PIPE) as command:
        command.stdout.readline()
        owner = json.loads((short_dir / "data/owner.json").read_text())
        os.kill(owner["pid"], sent)
        assert (owner["pid"], command.wait()) == (command.pid, 0)


def test_a_plain_connect_reaches_the_node_of_the_fixture(skein_node):
    with connect() as client:
        assert client.node == skein_node.node


def test_a_killed_node_restarts_and_catches_up(skein_cluster, monkeypatch):
    monkeypatch.setenv("PATH", "")  # as if the environment were not activated
    monkeypatch.setenv("SKEIN_TOKEN", "skt1_of_the_developers_own_fleet")
    fleet = skein_cluster(2)
    a, b = (node.space("shop").record("order") for node in fleet.nodes)
    fleet.partition([0], mode="reset")
    b.set({"before": 1})
    with pytest.raises(ReplicationTimeoutError, match="still partitioned"):
        fleet.converged(timeout_ms=0)
    fleet.kill(1)
    with pytest.raises(ClosedError, match="node 1 is not running"):
        fleet.converged(nodes=range(2))
    a.set({"meanwhile": 2})
    fleet.heal()
    fleet.delay(5, from_=[0])
    fleet.restart(1)
    fleet.converged()
    fleet.stop(0)
    assert b.get().value == {"before": 1, "meanwhile": 2}
    fleet.close()
    assert not Path(fleet.addresses[0].removeprefix("unix:")).parent.exists()


def test_a_node_that_cannot_start_says_why(skein_cluster):
    with pytest.raises(InvalidArgumentError, match="node 0 did not start.*--nonsense"):
        skein_cluster(1, args=["--nonsense"])


@pytest.mark.parametrize("awaited", ["skein-cluster-*/node-1/log", "waiting"], ids=["starting", "in a call"])
def test_nothing_outlives_a_killed_pytest(short_dir, awaited):
    (short_dir / "test_hang.py").write_text("""
def test_hang(skein_cluster):
    fleet = skein_cluster(2)
    fleet.partition([0])
    fleet.nodes[0].space("shop").counter("orders").incr()
    open("waiting", "w").close()
    fleet.converged(timeout_ms=600_000)
""")
    with subprocess.Popen([sys.executable, "-m", "pytest"], cwd=short_dir, env={"TMPDIR": str(short_dir)}) as child:
        try:
            wait_until(lambda: any(short_dir.glob(awaited)))
            assert len(processes_with(f"TMPDIR={short_dir}")) > 2
        finally:
            child.kill()
    wait_until(lambda: not processes_with(f"TMPDIR={short_dir}"))
    assert not any(short_dir.glob("skein-cluster-*"))
