"""``keystead env`` keeps the user's certificate authorities."""

import json
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from keystead.admin.environment import show_environment
from keystead.host.endpoint import Endpoint, write_endpoint_file
from keystead.output.printing import print_result
from tests.certificates import create_localhost_certificate
from tests.private_authority import issue, serve_https


@pytest.fixture
def certificate_and_key(tmp_path, monkeypatch, trusted):
    """Return Keystead's files, and give the user a bundle with the ``trusted`` certificates."""
    files = {}
    for name in ("keystead", "other"):
        (tmp_path / name).mkdir()
        files[name] = create_localhost_certificate(tmp_path / name)
    (tmp_path / "bundle").write_bytes(b"".join(files[name][0].read_bytes() for name in trusted))
    monkeypatch.setenv("AWS_CA_BUNDLE", str(tmp_path / "bundle"))
    return files["keystead"]


@pytest.mark.parametrize("trusted", [("other", "keystead"), ("other",)])
def test_the_bundle_is_kept_and_searched_for_a_self_signed_certificate(tmp_path, certificate_and_key, trusted, capsys):
    write_endpoint_file(tmp_path, Endpoint("https://localhost:1", "us-east-1", ca_bundle=str(certificate_and_key[0])))
    print_result(show_environment(tmp_path), as_json=True)
    printed = capsys.readouterr()
    assert json.loads(printed.out)["AWS_CA_BUNDLE"] == str(tmp_path / "bundle")
    assert ("does not trust" in printed.err) == ("keystead" not in trusted)


@pytest.mark.parametrize("trusted", [("keystead",), ("other",)])
def test_any_other_certificate_is_tried_with_a_handshake(tmp_path, certificate_and_key, trusted, capsys):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificate_and_key)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(30)
        pool.submit(lambda: context.wrap_socket(listener.accept()[0], server_side=True).close())
        write_endpoint_file(tmp_path, Endpoint(f"https://127.0.0.1:{listener.getsockname()[1]}", "us-east-1"))
        print_result(show_environment(tmp_path), as_json=False)
    assert ("does not trust" in capsys.readouterr().err) == ("keystead" not in trusted)


def test_no_warning_is_given_for_an_authority_that_aws_clients_accept(tmp_path, monkeypatch, capsys):
    root = issue("root")
    monkeypatch.setenv("AWS_CA_BUNDLE", str(tmp_path / "bundle"))
    (tmp_path / "bundle").write_text(root.pem)
    with serve_https(root, tmp_path) as (port, _):
        write_endpoint_file(tmp_path, Endpoint(f"https://localhost:{port}", "us-east-1"))
        print_result(show_environment(tmp_path), as_json=True)
    assert "does not trust" not in capsys.readouterr().err
