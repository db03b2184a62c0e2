"""A passphrase does not depend on what nobody can see, and media of earlier versions keep opening."""

import pytest

from keystead.admin.domain.documents import DomainDocumentLocation
from keystead.admin.recovery import commands
from keystead.admin.recovery.member import create_recovery_member, load_recovery_member
from keystead.errors import ForbiddenError
from keystead.output.printing import print_result
from tests.unit.admin.recovery.domain_with_member import make_passphrase

pytestmark = pytest.mark.slow

VISIBLE = "six words from the caf\xe9 dice"
USUAL_MISTAKES = [f"{VISIBLE} ", f" {VISIBLE}", VISIBLE.replace("\xe9", "e\u0301")]
RARE_MISTAKES = [
    f"{VISIBLE}\t",
    f"\n{VISIBLE}\n ",
    f"{VISIBLE}\u200b",
    f"{VISIBLE}\ufe0f",
    VISIBLE.replace(" ", "  "),
    VISIBLE.replace(" ", "\xa0"),
]


@pytest.mark.parametrize("text", [VISIBLE, *USUAL_MISTAKES, f"{VISIBLE}\t", f"\n{VISIBLE}", VISIBLE.replace(" ", "  ")])
def test_a_new_passphrase_is_set_as_it_looks(tmp_path, capsys, text):
    (tmp_path / "file").write_text(f"{text}\r\n")
    assert bytes(commands.choose_passphrase(tmp_path / "file").view) == VISIBLE.encode()
    warning = capsys.readouterr().err
    assert ("cannot be seen" in warning) == (text != VISIBLE)
    assert "dice" not in warning


@pytest.mark.parametrize("text", [f"{VISIBLE}\u200b", VISIBLE.replace(" ", "\xa0"), "short".ljust(20)])
def test_a_new_passphrase_that_is_hard_to_type_or_padded_is_refused(tmp_path, text):
    (tmp_path / "file").write_text(f"{text}\r\n")
    with pytest.raises(ForbiddenError, match=r"hard to type|fewer than"):
        commands.choose_passphrase(tmp_path / "file")


def test_a_medium_opens_with_all_that_looks_like_its_passphrase(recovery_setup, medium, tmp_path):
    pairs = [(VISIBLE, text) for text in USUAL_MISTAKES + RARE_MISTAKES]
    pairs += [(text, VISIBLE) for text in [*USUAL_MISTAKES, f"\ufeff{VISIBLE}"]]
    pairs += [(text, text) for text in [*USUAL_MISTAKES, *RARE_MISTAKES, f"\ufeff{VISIBLE} "]]
    for number, (stored, given) in enumerate(pairs):
        files = commands.RecoveryMemberFiles(tmp_path / str(number), medium.passphrase_file)
        with create_recovery_member(files.directory, recovery_setup.view, make_passphrase(stored)):
            files.passphrase_file.write_text(f"{given}\r\n")
        passphrase = commands.unlock_medium(files)
        assert bytes(passphrase.view) == stored.encode()
        with load_recovery_member(files.directory, recovery_setup.view, passphrase):
            pass


def test_make_can_be_repeated_on_a_medium_whose_passphrase_ends_with_a_space(recovery_setup, medium, tmp_path):
    files = commands.RecoveryMemberFiles(tmp_path / "old", medium.passphrase_file)
    with create_recovery_member(files.directory, recovery_setup.view, make_passphrase(f"{VISIBLE} ")):
        files.passphrase_file.write_text(f"{VISIBLE} \n")
    source = DomainDocumentLocation(
        data=tmp_path, directory=tmp_path / "domain", domain=recovery_setup.view.domain.hex()
    )
    assert print_result(commands.create_offline_recovery_member(files, source, tmp_path / "identity")) == 0
