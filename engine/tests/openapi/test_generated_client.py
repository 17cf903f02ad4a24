"""Uses a real agent through the client that openapi-python-client generates from the description."""

import os
import subprocess
import sys
import tempfile
import unittest
from importlib import import_module
from io import BytesIO
from pathlib import Path
from typing import Any

from agents import MANAGEMENT, TIMEOUT_S, Agent, eventually
from description import ROOT


def generate(folder: Path) -> None:
    """Writes the package `generated`. A warning fails, since it means that a part of the description was left out."""
    config = folder / "generator.yaml"
    config.write_text("post_hooks: []")  # they only format the code
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--meta=none", "--fail-on-warning"]
    paths = [f"--path={ROOT}/docs/reference/openapi.yaml", f"--config={config}", f"--output-path={folder}/generated"]
    subprocess.run(command + paths, check=True)


def file_of(content: bytes) -> Any:
    return import_module("generated.types").File(BytesIO(content))


class GeneratedClient(unittest.TestCase):
    folder: Path
    server: Agent

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        generate(cls.folder)
        sys.path.append(str(cls.folder))
        cls.server = Agent(cls.folder, "s1", {"bootstrap": True})
        cls.addClassCleanup(cls.server.kill)
        cls.server.start()
        eventually(lambda: cls.server.put("/v1/acl/bootstrap", {"BootstrapSecret": MANAGEMENT}))
        eventually(lambda: cls.server.get("/v1/health/node/s1", token=MANAGEMENT))

    def call(self, operation: str, *path: str, token: str = MANAGEMENT, raises: bool = True, **parameters: Any) -> Any:
        with import_module("generated").AuthenticatedClient(
            f"http://{self.server.address}:8500",
            token,
            timeout=TIMEOUT_S,
            raise_on_unexpected_status=raises,
            httpx_args={"trust_env": False},  # no proxy
        ) as client:
            return import_module(f"generated.api.{operation}").sync(*path, client=client, **parameters)

    def test_a_lock_is_taken_and_refused(self) -> None:
        first, second = (self.call("sessions.create_session").id for _ in range(2))
        self.assertIs(self.call("kv.put_key", "app/lock", acquire=first, body=file_of(b"1")), True)
        self.assertIs(self.call("kv.put_key", "app/lock", acquire=second, body=file_of(b"2")), False)
        [entry] = self.call("kv.get_key", "app/lock")
        self.assertEqual((entry.session, entry.value), (first, "MQ=="))
        self.assertIs(self.call("kv.put_key", "app/lock", release=first), True)
        self.assertIs(self.call("kv.put_key", "app/lock", acquire=second), True)

    def test_an_ended_session_neither_locks_nor_renews(self) -> None:
        session = self.call("sessions.create_session").id
        self.assertTrue(self.call("sessions.renew_session", session))
        self.call("sessions.destroy_session", session)
        self.assertIsNone(self.call("sessions.renew_session", session))
        self.assertIsNone(self.call("kv.put_key", "free", acquire=session, raises=False))
        with self.assertRaisesRegex(import_module("generated.errors").UnexpectedStatus, "invalid session"):
            self.call("kv.put_key", "free", acquire=session)

    def test_an_archive_is_saved(self) -> None:
        self.call("kv.put_key", "saved", body=file_of(b"\xff"))
        archive = self.folder / "backup.snap"
        archive.write_bytes(self.call("snapshots.save_snapshot").payload.read())
        self.assertIn(b"KVS", subprocess.check_output([os.environ["CURIA"], "snapshot", "inspect", archive]))
        self.assertIsNone(self.call("snapshots.save_snapshot", token="unknown", raises=False))
