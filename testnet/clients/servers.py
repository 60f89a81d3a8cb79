"""Starts the servers that belong to a client, such as etcd, on the loopback address."""

import contextlib
import os
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from ssl import SSLContext

START_SECONDS = 120
REQUEST_SECONDS = 60
LOG_LINES = 15


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [listener.getsockname()[1] for listener in listeners]


def fetch(request: str | urllib.request.Request, tls: SSLContext | None = None) -> bytes:
    with urllib.request.urlopen(request, timeout=REQUEST_SECONDS, context=tls) as response:
        return bytes(response.read())


@contextlib.contextmanager
def running(command: list[str], directory: Path, probe: Callable[[], object]) -> Iterator[None]:
    """Runs a server with its home in `directory` until the block ends. The block starts when `probe` succeeds."""
    environment = os.environ | {"HOME": str(directory)}
    log = directory / f"{Path(command[0]).name}.log"
    with log.open("wb") as output:
        server = subprocess.Popen(command, cwd=directory, env=environment, stdout=output, stderr=output)
    try:
        wait_until_ready(server, probe)
        yield
    except Exception:
        print(*log.read_text(errors="replace").splitlines()[-LOG_LINES:], sep="\n", file=sys.stderr)
        raise
    finally:
        server.kill()
        server.wait()


def wait_until_ready(server: subprocess.Popen[bytes], probe: Callable[[], object]) -> None:
    deadline = time.monotonic() + START_SECONDS
    while server.poll() is None:
        try:
            probe()
            return
        except OSError as error:
            if time.monotonic() > deadline:
                raise TimeoutError(f"the server is not ready after {START_SECONDS} s") from error
        time.sleep(0.5)
    raise RuntimeError(f"the server ended with status {server.returncode}")
