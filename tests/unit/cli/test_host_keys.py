"""``keystead host replace-keys`` on the command line."""

import shlex

from keystead.admin.provision.key_replacement import command
from keystead.cli.app import run_cli


def test_ctrl_c_says_that_the_replacement_is_unfinished_and_how_to_go_on(tmp_path, monkeypatch, capsys):
    def press_ctrl_c(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(command, "replace_keys", press_ctrl_c)
    words = ["host", "replace-keys", "--exposed-at", "2020-01-31T12:00Z", "--data", str(tmp_path)]
    assert run_cli(words) == 130
    messages = capsys.readouterr().err
    assert "exposed keys may still work" in messages
    assert shlex.split(messages.rpartition("run: keystead ")[2]) == words
