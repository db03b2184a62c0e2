"""Exported credentials replace those of the shell."""

import subprocess

from keystead.output.credentials import ProcessCredentials, format_credentials


def test_nothing_of_an_earlier_session_stays_in_the_shell():
    earlier = ["AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_CREDENTIAL_EXPIRATION"]
    earlier += ["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]
    script = "\n".join([*format_credentials(ProcessCredentials("AKIANEW", "secret")), "/usr/bin/env"])
    listed = subprocess.check_output(["/bin/sh", "-c", script], env=dict.fromkeys(earlier, "stale"), text=True)
    left = {line for line in listed.splitlines() if line.startswith("AWS_")}
    assert left == {"AWS_ACCESS_KEY_ID=AKIANEW", "AWS_SECRET_ACCESS_KEY=secret"}
