"""The search that follows each guide's test finds what it is meant to find."""

import base64

import pytest

from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from tests.secret_search import require_no_stray_secrets

SECRET = b"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
PROFILE = {"app.profile": b"aws_secret_access_key = " + SECRET}


def test_a_guarded_file_that_git_ignores_may_have_a_secret() -> None:
    require_no_stray_secrets(PROFILE | {"notes": b"nothing"}, {"grant": "wrote app.profile"}, guarded=["*.profile"])


@pytest.mark.parametrize("spelling", [SECRET, SECRET.hex().encode(), base64.b64encode(SECRET)])
def test_a_secret_is_found_in_an_output_and_in_another_file(spelling: bytes) -> None:
    with pytest.raises(AssertionError, match=r"printed: up\n *not guarded: log"):
        require_no_stray_secrets(PROFILE | {"log": spelling}, {"up": spelling}, guarded=["*.profile"])


def test_git_must_not_stage_a_guarded_file() -> None:
    files = {"keys/mine": OperatorKey.generate(SystemRandomness(), "ada").dump()}
    with pytest.raises(AssertionError, match="staged by git: keys/mine"):
        require_no_stray_secrets(files, {}, guarded=["keys/*"])
    require_no_stray_secrets(files | {"keys/.gitignore": b"*\n"}, {}, guarded=["keys/*"])
