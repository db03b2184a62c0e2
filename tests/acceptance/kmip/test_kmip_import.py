"""``keystead kmip import`` from PyKMIP's server."""

import json
import subprocess

import pytest

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import Operation, State, Tag
from tests import kmip_messages as kmip
from tests.acceptance.clients.programs import BIN, PROGRAMS
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import add_client, run_pykmip_server
from tests.acceptance.service import REPOSITORY, run_keystead_command
from tests.acceptance.service_processes import find_free_port
from tests.cluster.control_plane import run_background_process
from tests.kmip_messages import make_attribute
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("kmip")]
MASK = make_attribute("Cryptographic Usage Mask", 12)


def run_import(service, old, *options):
    files = ("--source-ca", old.authority, "--certificate", old.certificate, "--key", old.key)
    return run_keystead_command(
        "kmip", "import", f"{old.host}:{old.port}", *map(str, (*files, "--data", service.data, *options))
    )


def test_objects_move_with_their_ids_and_what_cannot_move_is_listed(kmip_service, tmp_path):
    new = add_client(kmip_service, "mover", tmp_path / "client")
    with run_pykmip_server(tmp_path / "old", new, BIN / "python") as old, KmipClient(old) as source:
        keys = [source.store(kmip.make_create_item(MASK, make_attribute("Name", name))) for name in "abc"]
        keys.append(source.store(kmip.make_register_item(kmip.PASSWORD, b"disk password", MASK)))
        for key in keys[:2]:
            source.apply(Operation.ACTIVATE, key)
        source.call(kmip.make_revoke_item(keys[1], code=2))
        before = {key: (source.get(key), source.get_attributes(key)) for key in keys}
        run_twice(
            lambda _kmip, _import, *options: run_import(kmip_service, old, *options), "kmip import", "--id", keys[0]
        )
        resumed = run_import(kmip_service, old)
        assert (resumed.returncode, resumed.stdout.split(",")[0]) == (0, "3 copied and compared"), resumed
        assert {key: (source.get(key), source.get_attributes(key)) for key in keys} == before

        opaque = ttlv.build_structure_item(
            0x42005B, ttlv.build_enumeration_item(0x420059, 0x80000000), ttlv.build_byte_string_item(0x42005A, b"a")
        )
        fields = ttlv.build_enumeration_item(Tag.OBJECT_TYPE, 8), ttlv.build_structure_item(Tag.TEMPLATE_ATTRIBUTE)
        unsupported = source.store(kmip.make_batch_item(Operation.REGISTER, *fields, opaque))
        partial = run_import(kmip_service, old, "--json")
        outcomes = {report["id"]: report["outcome"] for report in json.loads(partial.stdout)["objects"]}
        assert (partial.returncode, outcomes) == (6, dict.fromkeys(keys, "present") | {unsupported: "failed"})
        assert run_import(kmip_service, old._replace(authority=new.authority)).returncode == 4
    with KmipClient(new) as client:
        for key, (value, attributes) in before.items():
            assert client.get(key) == value
            assert attributes.items() <= client.get_attributes(key).items()
        assert sorted(client.locate()) == keys
        assert client.locate(make_attribute("Name", "b"), make_attribute("State", State.COMPROMISED)) == [keys[1]]
        client.call(kmip.make_revoke_item(keys[0]))
        client.apply(Operation.DESTROY, keys[0])
        assert sorted(client.locate()) == keys[1:]


@pytest.mark.soak
def test_mongodb_reads_what_it_encrypted_before_the_move(kmip_service, tmp_path):
    new, port, combined = (
        add_client(kmip_service, "moving-mongodb", tmp_path / "client"),
        find_free_port(),
        tmp_path / "pem",
    )
    combined.write_bytes(new.certificate.read_bytes() + new.key.read_bytes())
    (tmp_path / "data").mkdir()

    def run_driver(server, step):
        arguments = (f"127.0.0.1:{port}", f"{server.host}:{server.port}", combined, server.authority, step)
        return subprocess.run(
            [BIN / "python", PROGRAMS / "mongodb_client.py", *arguments], capture_output=True, text=True, check=False
        )

    mongod = (REPOSITORY / ".venv-soak/bin/mongod", "--dbpath=data", "--bind_ip=127.0.0.1", "--nounixsocket")
    with run_background_process(tmp_path / "mongod.log", *mongod, f"--port={port}"):
        with run_pykmip_server(tmp_path / "old", new, BIN / "python") as old:
            stored = run_driver(old, "store")
            assert stored.returncode == 0, stored.stderr
            assert run_driver(new, "read").returncode != 0
            assert run_import(kmip_service, old).returncode == 0
        assert run_driver(new, "read").stdout == "message\n"
