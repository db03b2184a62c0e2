"""What ``key tag`` and ``key name`` tell about a refusal and a change."""

from types import SimpleNamespace

import pytest

from keystead.cli.app import run_cli
from keystead.client.key_labels import describe_changes, plan_tags
from keystead.errors import OperatorError
from keystead.host.terminal import ExitStatus


def test_a_refused_tag_is_named_with_its_character():
    with pytest.raises(OperatorError, match="owner=Sales & Service has the character '&'"):
        list(plan_tags({"stage": "最終 版", "owner": "Sales & Service"}, [], SimpleNamespace()))


def test_a_new_key_gets_the_same_explanation(capsys):
    assert run_cli(["key", "create", "reports", "--tag", "a&b=c"]) == ExitStatus.FAILED
    assert "the character '&'" in capsys.readouterr().err


def test_removed_and_added_labels_are_told_apart():
    before = SimpleNamespace(aliases=("alias/a", "alias/kept"), tags=None)
    after = SimpleNamespace(aliases=("alias/kept", "alias/b"), tags=None)
    assert list(describe_changes(before, after)) == ["removed the name a", "added the name b"]
