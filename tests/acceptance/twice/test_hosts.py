"""Each command that sets up or changes a production host is safe to repeat."""

import hashlib
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.acceptance.production_hosts import ProductionHost
from tests.acceptance.service import run_keystead_command
from tests.certificates import create_localhost_certificate
from tests.postgresql import running_server
from tests.twice import run_twice


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_host_is_set_up_and_changed_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    with TemporaryDirectory() as folder, running_server() as server:
        monkeypatch.chdir(folder)
        first, second = (ProductionHost(Path(folder, name)) for name in "ab")

        def run(*words: str):
            return run_keystead_command(
                *words, "--root", str(second.root if words[0] == "join" else first.root), cwd=Path(folder)
            )

        for name, text in {"password": "one", "next": "two", "access-key": "id\nsecret\n"}.items():
            Path(name).write_text(text)
        database = ("--database", server.format_url(), "--database-password-file", "password")
        run_twice(run, "init", "--operator-key", "ada", "--name", "a", "--address", first.address, *database)
        assert run("host", "invite", "invitation").returncode == 0
        run_twice(run, "join", "invitation", "--name", "b", "--address", second.address, *database)

        file = first.configuration / "keystead.toml"
        file.write_text(f"most_keys = 5\n{file.read_text()}")
        run_twice(run, "host apply")
        run_twice(run, "host cores", 3)
        run_twice(run, "host endpoint", "--tls-name", "keys.example")
        run_twice(run, "host password", "next")
        run_twice(run, "host declare-encryption", "by the provider")

        (first.configuration / "key-stores.toml").touch()
        store = ("--object-store", "https://s3.example", "--object-store-credentials", "access-key")
        run_twice(run, "host add-service events")
        run_twice(run, "host add-service fetcher", "--issuer-host", "issuer.example")
        run_twice(run, "host add-service audit", "--audit-archive", "/archive")
        run_twice(run, "host add-service keystores")
        run_twice(run, "host add-service storage", *store, "--output", "storage.request")
        run_twice(run, "host add-service identity", "--output", "identity.request")
        run_twice(run, "host add-service kmip", "--output", "kmip.request")

        (first.configuration / "kmip-trust.pem").unlink()
        (first.configuration / "trust.pem").unlink()
        run_twice(run, "host trust share")
        run_twice(run, "host trust add", create_localhost_certificate(Path(folder))[0])
        run_twice(run, "host trust renew", "--tls-name", "other.example")
        run_twice(run, "host trust switch", "--yes")
        run_twice(run, "host trust retire")
        assert 'tls_names = ["keys.example", "other.example"]' in file.read_text()

        digest = hashlib.sha256(Path("ada").read_bytes()).hexdigest()
        run_twice(run, "host remove-operator-key", "ada", "--copy-sha256", digest)
