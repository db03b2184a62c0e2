"""Keeps a copy of a host's disk, follows ``incidents.md`` under ``keystead up``, and then tries the copy."""

import asyncio
import re
import shlex
import subprocess
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import pytest

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.core.protocols.module_session.messages import Identify
from keystead.errors import Refusal
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.modules.module_client import ModuleClient, keep_connected
from keystead.transport.modules.session_keeper import SessionRenewer
from keystead.transport.unix import UnixNetwork
from tests.acceptance import incident
from tests.acceptance.domain_operator import remove_delay_before_retirement
from tests.acceptance.guides.transcripts import is_shown, run_in_one_shell
from tests.acceptance.incident import Ciphertexts, KeptCopy, Report, read_step
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import (
    only_sqlite,
    query_repository,
    read_rotation,
    run_keystead_command,
    running_keystead,
)
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), only_sqlite("the copy of the disk has the database")]
ACCEPTED_KEYS = ["operator", "coordinator", "authentication", "cryptography"]
KINDS = [
    *("recovery-key", "operator-key", "module", "service-key", "domain-key", "tls-key", "identity-store"),
    *("access-key", "kms-keys", "unrotatable-keys"),
]


class Host:
    """An installation with TLS and the identity service, and its operator's shell."""

    def __init__(self, folder: Path, stack: ExitStack, *options: str) -> None:
        self._options = ("--identity", "--identity-port", "0", "--tls-name", "localhost", *options)
        self.folder, self.data, self._stack = folder, folder / "keystead-data", stack
        self.exposed_at = ""
        self.recovery_key = "recovery.key"
        self.start()

    def start(self) -> None:
        self.service = self._stack.enter_context(running_keystead(self.data, *self._options))

    def stop(self) -> None:
        self._stack.close()

    def type(self, *commands: str) -> str:
        script = "\n".join(("data=$PWD/keystead-data", *commands))
        return "\n".join(run_in_one_shell([script], self.folder)[0])

    def type_step(self, heading: str, *commands: str) -> str:
        """Type the commands, and require the output that the guide shows under the heading."""
        (shown,) = pages.read_listings(incident.PAGES, incident.find_heading(heading), "text")
        printed = self.type("{", *commands, "} 2>&1")
        assert is_shown(printed.splitlines(), shown.splitlines()), printed
        return printed

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        return run_keystead_command(*shlex.split(command.removeprefix("keystead ")), cwd=self.folder)

    def read_credentials(self, exports: str = "") -> dict[str, str]:
        values = dict(re.findall(r"(AWS_\w+)='?([^'\s]+)", exports or self.type("keystead env")))
        names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
        return {"region_name": "us-east-1"} | {name.lower(): values[name] for name in names if name in values}

    def connect(self, credentials: dict[str, str], ca_bundle: Path | None = None):
        trusted = ca_bundle or self.service.environment["AWS_CA_BUNDLE"]
        return incident.create_client(self.service.endpoint, credentials, str(trusted))

    def read_report(self, options: str = "") -> Report:
        (command,) = read_step("See what is left")
        return Report(self.run(f"{command.replace('TIME', self.exposed_at)} --json {options}").stdout)

    def restore(self, name: str) -> Path:
        self.type("keystead backup now")
        return incident.restore(self.folder / "backups", self.folder / self.recovery_key, self.folder / name)

    def require_left(self, first_kind: str) -> None:
        """Require that this step and all later ones are listed, and that the operator can restore a backup."""
        assert self.read_report().kinds == KINDS[KINDS.index(first_kind) :]
        drill = f"keystead backup drill --recovery-key {self.recovery_key} 2>&1"
        # After replace-keys, a drill reports a gap until the next automatic full backup is stored.
        assert "proved" in retry_until_success(lambda: self.type(drill))


def list_accepted_keys(host: Host, copy: KeptCopy, module: str) -> list[str]:
    """Return whose keys in the copy still work: at the coordinator, or for a session with a module."""
    keys = {name: copy.data / name / "operator_key" for name in ACCEPTED_KEYS}
    accepted = [
        name for name in ACCEPTED_KEYS[:2] if not host.run(f"rotation throttle 0 --key {keys[name]}").returncode
    ]
    return accepted + [name for name in ACCEPTED_KEYS[2:] if asyncio.run(is_granted_session(host, keys[name], module))]


async def is_granted_session(host: Host, key: Path, module: str) -> bool:
    domain = read_domain(DomainDocumentLocation(data=host.data))
    renewer = SessionRenewer(load_operator_identity(str(key)), domain, HostClock(), SystemRandomness(), lambda: None)
    client = ModuleClient(UnixNetwork(), f"unix:{host.data}/run/{module}.sock", SystemRandomness())
    async with keep_connected(client):
        await client.send_admin_request(Identify())  # waits for the connection
        try:
            await renewer._negotiate([client])  # noqa: SLF001 - the public method never gives up
        except Refusal:
            return False
    return True


def test_the_copy_outlasts_a_rotation_but_not_the_procedure(tmp_path: Path, other_disk: Path) -> None:
    with ExitStack() as stack:
        host = Host(tmp_path, stack)
        host.type(
            f"cp $data/operator/operator_key . && ln -s {other_disk} backups && ssh-keygen -q -t ed25519 -N '' -f cy",
            "keystead domain request --sign-with operator_key change-parameters --retirement 1s",
            'eval "$(keystead env)" && keystead key create payroll && keystead key create seal --spec HMAC_256',
            "keystead access grant app --key payroll && keystead principal put user/leaver",
            "keystead backup setup --to backups --recovery-key recovery.key",
        )
        stolen = host.read_credentials()
        earlier = Ciphertexts.create(host.connect(stolen), "alias/payroll")
        host.stop()
        remove_delay_before_retirement(host.data, 5)
        copy = KeptCopy(incident.copy_directory(host.data, tmp_path / "copy"), stolen)
        host.exposed_at = datetime.now(UTC).isoformat()
        host.start()

        show_that_rotations_are_not_enough(host, copy, stolen)
        session = host.read_credentials(host.type("keystead principal session root"))
        assert get_outcome(host.connect(session).list_keys) == "served"
        follow_procedure(host, stolen["aws_access_key_id"])

        client = host.connect(host.read_credentials())
        assert all(client.decrypt(CiphertextBlob=blob)["Plaintext"] for blob in earlier)
        later = Ciphertexts.create(client, "alias/payroll")
        restored = host.restore("later")
        for credentials in (stolen, session):
            assert get_outcome(host.connect(credentials).list_keys) not in {"served", "none"}
        assert not list_accepted_keys(host, copy, "module-3")
        assert get_outcome(host.connect(stolen, copy.data / "cryptography/tls.pem").list_keys) == "none"
        newest = max((tmp_path / "backups").glob("*/full-*.age"), key=lambda file: file.stat().st_mtime)
        assert host.run(f"restore --from {newest} --recovery-key recovery.key --data opened").returncode
        incident.restore(newest, tmp_path / "new.key", tmp_path / "opened")
        show_that_routine_work_lists_nothing_again(host)

    assert copy.decrypt_alone(*earlier, *later) == [True, True, False, False]
    assert copy.decrypt_with(restored, *later) == [False, False]
    copy.require_shut_out(restored)
    # The host went on after this copy of the target was made.
    incident.restore(tmp_path / "before-incident", tmp_path / "recovery.key", tmp_path / "set-aside", "--accept-gap")


def show_that_rotations_are_not_enough(host: Host, copy: KeptCopy, stolen: dict[str, str]) -> None:
    # Without a quorum, it does not heal.
    host.type("keystead rotation begin --yes --key $data/coordinator/operator_key || test $? = 6")
    wait_until(lambda: read_rotation(host.data)["stage"] == "retired")
    assert list_accepted_keys(host, copy, "module-1") == ACCEPTED_KEYS
    host.type(
        "keystead shred finish --retired-keys --yes --key operator_key",
        'keystead principal replace-keys --end-sessions && eval "$(keystead env)" && keystead key rotate payroll',
    )
    later = Ciphertexts.create(host.connect(stolen), "alias/payroll")
    assert copy.decrypt_with(host.restore("too-early"), *later) == [True, True]
    assert host.read_report().kinds == KINDS
    commands = re.findall(r"(?m)^ {6}(\S.*)", host.run(f"status --exposed-at {host.exposed_at}").stdout)
    assert len(commands) <= 15, commands
    assert sum("host replace-keys" in command for command in commands) == 1
    assert any(re.fullmatch(r"keystead access revoke AKIA\w+ AKIA\w+", command) for command in commands)


def follow_procedure(host: Host, old_key_id: str) -> None:
    # Without the slash, cp would copy the link and not the target.
    values = {"NAME": "leaver", "OLD_KEY_ID": old_key_id, "START": host.exposed_at, "/mnt/backup": "backups/"}
    differences = "Incidents on several hosts, Compose or Kubernetes"
    (host.folder / pages.find_inline_code(incident.PAGES, differences, "keystead-data/")).unlink()
    host.type(pages.substitute("\n".join((*read_step("1."), *read_step("2."))), values))
    host.require_left("recovery-key")

    host.type_step("3.", *read_step("3."))
    host.recovery_key = "new.key"
    host.require_left("operator-key")

    host.type_step("4.", *read_step("4."), "cp cy operator_key")
    host.require_left("module")

    (replace_keys,) = read_step("On one host")
    host.type_step("On one host", f"{replace_keys.replace('TIME', host.exposed_at)} --yes")
    host.require_left("domain-key")

    begin, drop = read_step("6.")
    host.type_step("6.", begin, f"{drop} --yes")
    host.require_left("tls-key")

    host.stop()
    host.type("rm $data/*/tls.pem")
    host.start()
    host.require_left("identity-store")

    replace_keys, *issuing = read_step("8.")
    host.type_step("8.", replace_keys)
    host.require_left("access-key")
    host.type(*(command.replace("APP", "app") for command in issuing))
    assert "nothing to retire" in host.type(f"{issuing[-1].replace('APP', 'app')} 2>&1")  # as if step 1 had revoked it
    host.require_left("kms-keys")

    (rotate,) = read_step("9.")
    report = host.read_report()
    rotate = rotate.replace("SINCE", report.rotate_since)
    assert report.list_commands("kms-keys") == [rotate]
    (with_directory,) = host.read_report(f"--data {host.data}").list_commands("kms-keys")
    runs = {
        f'eval "$(keystead env)" && {rotate}': "3 rotated, 1 skipped",
        f"cd / && {with_directory}": "0 rotated, 4 skipped",
    }
    for command, summary in runs.items():
        printed = host.type(f"{command} 2>&1")
        assert all(words in printed for words in (summary, "seal: keys of the type HMAC_256")), printed

    checked = host.type_step("10.", *(command.replace("TIME", host.exposed_at) for command in read_step("10.")))
    assert "still exposed, because no command replaces them: 1" in checked
    assert "safe" not in checked
    assert host.read_report().kinds == ["unrotatable-keys"]
    host.type("keystead audit verify && keystead status --check")


def show_that_routine_work_lists_nothing_again(host: Host) -> None:
    """The drops prune the version that added the first new domain key, and with it its date."""
    (key,) = read_domain(DomainDocumentLocation(data=host.data)).state.domain_keys
    begin, drop = read_step("6.")
    for _ in range(2):
        host.type(begin, f"{drop} --yes")
    select_token = "SELECT 1 FROM domain_tokens WHERE version = ?"
    wait_until(lambda: not query_repository(host.data, select_token, key.added_version))
    host.type("keystead backup recipient replace --recovery-key newest.key")
    assert host.read_report().kinds == ["unrotatable-keys"]
    assert host.run(f"status --exposed-at {host.exposed_at}").returncode == ExitStatus.DONE


def test_the_advice_alone_replaces_all_secrets_of_two_regions_without_an_outage(tmp_path: Path) -> None:
    with ExitStack() as stack:
        host = Host(tmp_path, stack, "--region", "us-east-1", "--region", "eu-west-1")
        regions = (host.data, host.data / "regions/eu-west-1")
        host.type("ssh-keygen -q -t ed25519 -N '' -f NEW && mkdir backups")
        for data in regions:
            request = f"keystead domain request --data {data} --sign-with {data}/operator/operator_key"
            host.type(f"{request} change-parameters --retirement 1s")
        host.type(
            "keystead key create payroll",
            "keystead key create invoices --region eu-west-1",
            "keystead backup setup --to backups --recovery-key recovery.key",
        )
        host.stop()
        for data in regions:
            remove_delay_before_retirement(data, 5)
        copy = KeptCopy(incident.copy_directory(host.data, tmp_path / "copy"), host.read_credentials())
        host.exposed_at = datetime.now(UTC).isoformat()
        host.start()
        printed = host.run(f"status --exposed-at {host.exposed_at}").stdout
        host.type(re.findall(r"keystead audit show .*", printed)[0].replace("START", host.exposed_at))
        assert re.search(r"rotation begin .* &&\n +keystead shred finish", printed)

        followed = []
        while steps := host.read_report().replaceable:
            step = steps[0]
            assert step not in followed, "the advice goes in a circle"
            followed.append(step)
            region = regions[step["secret"]["region"] == "eu-west-1"]
            is_replaced = step["secret"]["kind"] != "operator-key"
            follow_advice(host, step, "NEW" if is_replaced else f"{region}/operator/operator_key")
            retry_until_success(lambda: host.type("keystead status"))
        assert not list_accepted_keys(host, copy, "module-3")


def follow_advice(host: Host, step: dict, operator_key: str) -> None:
    advice = step["next_step"]
    for command in (line.replace("OPERATOR_KEY", operator_key).replace("NAME", "cy") for line in step["commands"]):
        if "remove-operator" in command:
            host.type(f"{command} || [ $? = {ExitStatus.WAITING:d} ]")  # the other region may still list it
        else:
            host.type(f"{command} --yes" if re.search("shred finish|host replace-keys", command) else command)
    if "then stop Keystead" in advice:
        host.stop()
        host.start()
    if "only then create new ones" in advice:
        host.type(re.findall(r"with (keystead .*?),", advice)[0])
