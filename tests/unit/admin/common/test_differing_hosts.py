"""``keystead status`` names the settings in which another host differs."""

import asyncio
from pathlib import Path

from keystead.admin.common.differing_hosts import compare_with_hosts, describe_differences
from keystead.host.config import applied, other_hosts, production, shared_fields, toml_io
from keystead.transport.monitoring import ReportSender
from keystead.transport.unix import UnixNetwork


def write_configurations(root: str, **choices: object) -> Path:
    directory = Path(root, "etc/keystead")
    directory.mkdir(parents=True)
    settings = production.ProductionSettings(domain="ab", region="r", modules={"module-1": False}, **choices)
    applied.write_record(directory, settings)
    (directory / "trust.pem").write_text(root)
    return directory


def test_shared_settings_are_compared_and_those_of_one_host_are_not(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    own = write_configurations("a", name="a", events=True, issuer_hosts=("x", "y"))
    other = write_configurations("b", name="b", cores=3, port=1, most_keys=5, issuer_hosts=("y", "x"))
    peers = [other_hosts.PeerHost(name, "localhost:1", []) for name in ("b", "older")]
    (own / "hosts.toml").write_text(toml_io.dump(other_hosts.PeerHostAddresses("unix:HOST/ROLE", peers)))

    async def summarize():
        return shared_fields.summarize_settings(other)

    async def compare():
        listener = await UnixNetwork().listen("unix:b/settings", lambda: ReportSender(summarize))
        try:
            return await compare_with_hosts(Path("a/var/lib/keystead"), ["b", "older"])
        finally:
            await listener.close()

    expected = [
        "the events service runs only here",
        "most_keys of the cryptography service",
        "certificates in trust.pem",
    ]
    assert asyncio.run(compare()) == {"b": expected}


def test_every_warning_names_the_way_without_ssh():
    trust, other = describe_differences(
        {"b": ["certificates in trust.pem"], "c": ["most_keys of the cryptography service"]}
    )
    for warning in (trust, other):
        assert "without SSH, see docs/how-to/join-hosts.md#share-the-settings" in warning.next_step
