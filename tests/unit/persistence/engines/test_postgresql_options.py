"""URLs as providers print them, against a real server whose certificate the system trusts."""

import asyncio
import gc
import shutil
import warnings

import pytest

from keystead.admin.database_options import check_database_url
from keystead.errors import KeysteadError, OperatorError
from keystead.persistence.engines import postgresql, postgresql_options
from tests.acceptance.service_processes import find_free_port
from tests.certificates import create_localhost_certificate
from tests.postgresql import USER, running_server

pytestmark = [
    pytest.mark.slow,
    pytest.mark.xdist_group("postgresql-tls"),
    pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning"),
]


@pytest.fixture(scope="module", autouse=True)
def _collect_refused_connections():
    """A refused TLS connection is still closing when its event loop ends. Its warning must not fail a later test."""
    yield
    with warnings.catch_warnings(action="ignore", category=ResourceWarning):
        gc.collect()


@pytest.fixture(scope="module")
def tls_server():
    port = find_free_port()
    with running_server() as server:
        certificate, key = create_localhost_certificate(server.directory)
        key.chmod(0o600)
        if USER:
            shutil.chown(key, USER)
        server.stop("fast")
        tls = ("ssl=on", f"ssl_cert_file={certificate}", f"ssl_key_file={key}")
        server.start("listen_addresses=127.0.0.1", f"port={port}", *tls)
        yield port, certificate


@pytest.fixture
def connect(tls_server, monkeypatch, tmp_path):
    """Return a function that connects, and returns the version of TLS. Only 127.0.0.1 counts as this host."""
    port, certificate = tls_server
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(postgresql_options, "_LOCAL_HOSTS", {"", "127.0.0.1"})

    async def read_version(url):
        connection = await postgresql.connect(url)
        try:
            return await connection.fetchval("SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()")
        finally:
            await connection.close()

    def connect_to(query, host="localhost"):
        address = "" if host is None else f"{host}:{port}"
        return asyncio.run(read_version(f"postgres://keystead@{address}/postgres?{query}"))

    return connect_to


@pytest.mark.parametrize(
    "query",
    [
        "sslmode=verify-full",
        "sslrootcert=system",
        "sslmode=verify-full&sslrootcert=system&connect_timeout=10",
        "sslrootcert=system&ssl_min_protocol_version=TLSv1.3",
        "sslmode=verify-full&channel_binding=prefer&gssencmode=disable&keepalives=1&options=-c%20work_mem%3D8MB",
    ],
)
def test_the_systems_authorities_verify_the_name_and_the_issuer(connect, query, monkeypatch, tmp_path):
    assert connect(query) == "TLSv1.3"
    with pytest.raises(OperatorError, match="cannot be verified: IP address mismatch"):
        connect(query, "127.0.0.1")
    monkeypatch.setenv("SSL_CERT_FILE", str(create_localhost_certificate(tmp_path)[0]))
    with pytest.raises(OperatorError, match="cannot be verified"):
        connect(query)


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1"])
def test_a_named_authority_counts_without_sslmode(connect, tls_server, host, tmp_path):
    assert connect(f"sslrootcert={tls_server[1]}", host)
    with pytest.raises(OperatorError, match="cannot be verified"):
        connect(f"sslrootcert={create_localhost_certificate(tmp_path)[0]}", host)


def test_the_users_authority_is_not_replaced_by_those_of_the_system(connect, tmp_path, monkeypatch):
    other, _ = create_localhost_certificate(tmp_path)
    monkeypatch.setenv("PGSSLROOTCERT", str(other))
    with pytest.raises(OperatorError, match="cannot be verified"):
        connect("sslmode=verify-full")
    monkeypatch.delenv("PGSSLROOTCERT")
    (tmp_path / ".postgresql").mkdir()
    other.rename(tmp_path / ".postgresql/root.crt")
    with pytest.raises(OperatorError, match="cannot be verified"):
        connect("sslmode=verify-full")


def test_other_tls_parameters_count_without_sslmode(connect):
    assert connect("ssl_max_protocol_version=TLSv1.2") == "TLSv1.2"


@pytest.mark.parametrize(
    "query",
    [
        *("channel_binding=require", "gssencmode=require", "require_auth=scram-sha-256", "sslcrldir=/lists"),
        *("sslmode=verify-ca", "sslmode=require&sslrootcert=system", "sslmode=strict", "sslrootcert=/missing.pem"),
        *("connect_timeout=soon", "pool_mode=statement", "target_session_attrs=best", "pgbouncer=true", "ssl=true"),
    ],
)
def test_a_parameter_that_cannot_be_honored_is_named(connect, query):
    with pytest.raises(KeysteadError, match=query.partition("=")[0]):
        connect(query)


def test_a_protection_in_the_environment_is_not_ignored(connect, monkeypatch):
    monkeypatch.setenv("PGCHANNELBINDING", "require")
    with pytest.raises(OperatorError, match="PGCHANNELBINDING=require"):
        connect("sslmode=require")


def test_connect_timeout_reaches_the_driver():
    assert postgresql_options.build_connect_options("postgresql:///keys?connect_timeout=10")["timeout"] == 10


@pytest.fixture
def write_service(tls_server, tmp_path):
    """Return a function that defines the service ``keys`` in the home directory that ``connect`` sets."""
    return lambda *lines: (tmp_path / ".pg_service.conf").write_text(
        "\n".join(["[keys]", f"port={tls_server[0]}", *lines])
    )


@pytest.mark.parametrize("source", ["PGHOST", "PGHOST with a list", "service", "PGSERVICEFILE", "service and PGHOST"])
def test_a_host_outside_the_url_is_verified(connect, write_service, tls_server, source, monkeypatch, tmp_path):
    query = "service=keys" if "service" in source.lower() else f"port={tls_server[0]}"
    if "PGHOST" in source:
        monkeypatch.setenv("PGHOST", f"{tmp_path},localhost" if "list" in source else "localhost")
        write_service()
    else:
        write_service("host=localhost")
    if source == "PGSERVICEFILE":
        monkeypatch.setenv(source, str((tmp_path / ".pg_service.conf").rename(tmp_path / "services")))
    assert connect(query, None)
    monkeypatch.setenv("SSL_CERT_FILE", str(create_localhost_certificate(tmp_path)[0]))
    with pytest.raises(OperatorError, match="cannot be verified"):
        connect(query, None)


def test_the_tls_settings_of_a_service_count(connect, write_service, tmp_path):
    write_service("host=localhost", f"sslrootcert={create_localhost_certificate(tmp_path)[0]}")
    with pytest.raises(OperatorError, match="cannot be verified"):
        connect("service=keys", None)
    write_service("host=localhost", "sslmode=disable")
    assert connect("service=keys", None) is None
    assert connect("service=keys", "localhost")
    write_service("host=localhost", "channel_binding=require")
    with pytest.raises(OperatorError, match="channel_binding=require"):
        connect("service=keys", None)


def test_a_local_service_cannot_become_remote_without_verification(connect, write_service, tls_server):
    write_service("host=127.0.0.1")
    assert connect("service=keys", None)
    options = postgresql_options.build_connect_options("postgresql:///keys?service=keys")
    assert f"host=127.0.0.1&port={tls_server[0]}" in options["dsn"]


def test_a_broken_service_file_is_not_quoted(connect, write_service):
    write_service("hunter2")
    with pytest.raises(OperatorError, match="service=keys") as refusal:
        connect("service=keys", None)
    assert "hunter2" not in f"{refusal.value} {refusal.value.next_step}"


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_remote_hostaddr_does_not_stop_a_running_installation(connect, monkeypatch, host):
    monkeypatch.setenv("PGHOSTADDR", "127.0.0.2")
    assert connect("", host)
    check_database_url(f"postgresql://{host}/keys")
