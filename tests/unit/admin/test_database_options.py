"""No part of a password reaches a message, whatever characters it has."""

import asyncio
import string

import pytest

from keystead.admin.database_options import check_database_url, refuse_ignored_address
from keystead.cli.app import run_cli
from keystead.errors import OperatorError, UsageError
from keystead.host.exit_status import ExitStatus
from keystead.persistence.engines import postgresql
from keystead.persistence.engines.engine import format_display_name


@pytest.mark.parametrize("start", ["S3c", "4711"])
@pytest.mark.parametrize("scheme", ["postgresql", "mysql"])
def test_a_password_with_any_punctuation_is_refused_and_not_shown(scheme, start):
    for character in string.punctuation + " \N{ACCOUNT OF}":
        url = f"{scheme}://user:{start}{character}Ret@localhost:5432/keys"
        with pytest.raises(UsageError) as refusal:
            check_database_url(url)
        shown = str(refusal.value) + format_display_name(url.replace(scheme, "postgres"))
        assert start not in shown
        assert "Ret" not in shown


@pytest.mark.parametrize(
    "rest",
    [
        "/keys?host=/run/postgresql&port=5433",
        "me@a:1,[::1]:2,c/keys?sslmode=verify-full",
        "me@corp@host/keys",
        "host:5432/keys?user=me@corp",
        "%2Frun%2Fpostgresql",
    ],
)
def test_the_forms_of_libpq_are_accepted(rest):
    check_database_url(f"postgresql://{rest}")
    assert format_display_name(f"postgresql://{rest}").startswith("postgresql://")


def test_a_service_does_not_quote_a_malformed_url_of_its_configuration():
    with pytest.raises(OperatorError, match="cannot be read") as refusal:
        asyncio.run(postgresql.connect("postgresql://localhost:S3c#ret@127.0.0.1:1/keys"))
    assert "S3c" not in str(refusal.value)


@pytest.mark.parametrize("command", ["up --port 0 --database", "repository move"])
def test_a_new_database_is_refused_if_hostaddr_names_another_server(command, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PGHOSTADDR", "127.0.0.2")
    url = f"postgresql:///keys?host={tmp_path}"
    assert run_cli([*command.split(), url, "--data", str(tmp_path / "data")]) == ExitStatus.USAGE
    assert "not that on 127.0.0.2" in capsys.readouterr().err
    refuse_ignored_address("postgresql://127.0.0.2/keys")  # as advised
