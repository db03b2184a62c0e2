"""What ``test_arm.py`` runs on the Arm machine, which has Keystead but no test tools."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import botocore.session

KEYSTEAD = (sys.executable, "-m", "keystead")
MESSAGE = b"written on x86-64"


def run(command: str) -> str:
    sys.stdout.write(f"$ keystead {command}\n")
    return subprocess.check_output([*KEYSTEAD, *command.split()], text=True)


@contextmanager
def serve(data: str) -> Iterator[None]:
    command = [*KEYSTEAD, "up", "--port", "0", "--data", data]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as server:
        try:
            for line in server.stdout:
                sys.stdout.write(line)
                if "is ready" in line:
                    break
            yield
        finally:
            server.terminate()
            sys.stdout.write(server.stdout.read())
    assert server.returncode == 0


def create_client(data: str):
    exports = (line.removeprefix("export ") for line in run(f"env --data {data}").splitlines() if "=" in line)
    variables = dict(line.replace("'", "").split("=", 1) for line in exports)
    return botocore.session.Session().create_client(
        "kms",
        region_name=variables["AWS_DEFAULT_REGION"],
        endpoint_url=variables["AWS_ENDPOINT_URL_KMS"],
        aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
    )


def use_each_kind_of_key(kms) -> None:
    """The system call filter has other numbers on Arm, and each algorithm may need other calls."""
    key = kms.create_key()["KeyMetadata"]["Arn"]
    data_key = kms.generate_data_key(KeyId=key, KeySpec="AES_256")
    assert kms.decrypt(CiphertextBlob=data_key["CiphertextBlob"])["Plaintext"] == data_key["Plaintext"]
    for spec in ("RSA_2048", "ECC_NIST_P256", "ECC_SECG_P256K1", "ECC_NIST_EDWARDS25519", "ML_DSA_65"):
        metadata = kms.create_key(KeySpec=spec, KeyUsage="SIGN_VERIFY")["KeyMetadata"]
        request = {"KeyId": metadata["Arn"], "Message": MESSAGE, "SigningAlgorithm": metadata["SigningAlgorithms"][0]}
        assert kms.verify(**request, Signature=kms.sign(**request)["Signature"])["SignatureValid"]
    key = kms.create_key(KeySpec="HMAC_256", KeyUsage="GENERATE_VERIFY_MAC")["KeyMetadata"]["Arn"]
    request = {"KeyId": key, "Message": MESSAGE, "MacAlgorithm": "HMAC_SHA_256"}
    assert kms.verify_mac(**request, Mac=kms.generate_mac(**request)["Mac"])["MacValid"]


def main() -> None:
    with serve("new"):
        log = Path("new/logs/module-1.log").read_text()
        assert '"locked":true,"secret_memory":true,"confined":true' in log, log
        use_each_kind_of_key(create_client("new"))
        run("rotation begin --data new")
        run("rotation status --follow --data new")
        run("audit verify --data new")
    run("restore --from backups --recovery-key recovery.key --data restored")
    with serve("restored"):
        ciphertext = Path("ciphertext").read_bytes()
        assert create_client("restored").decrypt(CiphertextBlob=ciphertext)["Plaintext"] == MESSAGE
        run("backup --to backups --encrypt-with backup.keys --data restored")


if __name__ == "__main__":
    main()
