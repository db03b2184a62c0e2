"""What the hosts of a history share, and what outlives each of them: the folder, the clock and the HSM."""

import mmap
import shutil
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

from tests.operators.features import Feature, Features
from tests.simulators.soft_hsm import LIBRARY, PASSWORD, make_tokens

DAY_SECONDS = 86_400
REGIONS = ("us-east-1", "us-west-2", "eu-west-1")
CLUSTER_ID = "cluster-a2b3c4d5e6f"
TRUST_ANCHOR = "-----BEGIN CERTIFICATE-----\nanchor\n-----END CERTIFICATE-----\n"
_MODULE_TOKEN, _KEY_STORE_TOKEN = "of-the-modules", "of-the-key-store"


class Clock:
    """The time of all hosts and clients. Running services see a step at once, because they map the same file."""

    def __init__(self, file: Path) -> None:
        self.ship_interval_seconds = 0.5
        """With the real interval, a history spends most of its time waiting for uploads."""
        self._file = file
        file.write_bytes(bytes(8))
        with file.open("r+b") as opened:
            self._offset_seconds = memoryview(mmap.mmap(opened.fileno(), 0)).cast("q")

    @property
    def environment(self) -> dict[str, str]:
        """The variables that the fork server reads."""
        return {
            "KEYSTEAD_TEST_CLOCK_FILE": str(self._file),
            "KEYSTEAD_TEST_SHIP_INTERVAL_SECONDS": str(self.ship_interval_seconds),
        }

    def advance(self, seconds: float) -> None:
        self._offset_seconds[0] += round(seconds)
        print(f"the clock is {self._offset_seconds[0] / DAY_SECONDS:+.3f} days off")  # noqa: T201

    def read_seconds(self) -> float:
        return time.time() + self._offset_seconds[0]  # noqa: TID251

    def read_time(self, *, remove_tzinfo: bool = True) -> datetime:
        """Stand in for the function with which botocore dates its signatures."""
        now = datetime.fromtimestamp(self.read_seconds(), UTC)
        return now.replace(tzinfo=None) if remove_tzinfo else now


class Hsm:
    """SoftHSM with a token for the modules' root secrets, and one for a customer's key store."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.environment = {"SOFTHSM2_CONF": str(folder / "softhsm2.conf")}

    @property
    def module_token(self) -> Path:
        """The directory that has the root secrets."""
        labels = self.folder.glob("tokens/*/token.object")
        return next(file.parent for file in labels if _MODULE_TOKEN.encode() in file.read_bytes())

    def copy_to(self, folder: Path, module_token: Path) -> Hsm:
        """Return a new HSM with the present key store, and with this backup of the modules' token."""
        folder.mkdir()
        make_tokens(folder)
        for token in self.folder.glob("tokens/*"):
            source = module_token if token == self.module_token else token
            shutil.copytree(source, folder / "tokens" / token.name)
        return Hsm(folder)


class Site:
    """Commands run in ``folder``."""

    def __init__(self, folder: Path, features: Features = frozenset()) -> None:
        self.folder = folder
        self.features = features
        self.clock = Clock(folder / "clock")
        self.hsm = Hsm(folder)
        self.device_file = folder / "hsm.toml"
        self._key_stores_file = folder / "key-stores.toml"
        self.target_faults_file = folder / "target-faults"
        self._numbers = count()
        if features & {Feature.HSM, Feature.KEY_STORE}:
            self._install_hsm()

    def choose_name(self, stem: str) -> str:
        return f"{stem}-{next(self._numbers)}"

    @contextmanager
    def break_target(self, *faults):
        """Have all processes meet these faults of ``tests.forking.backup_faults`` within the block."""
        self.target_faults_file.write_text("\n".join(map(str, faults)))
        yield
        self.target_faults_file.write_text("")

    def list_options(self, *, is_first_start: bool) -> list[str]:
        """Return the options of ``keystead up``, except for the regions and their databases."""
        options = []
        if Feature.HSM in self.features and is_first_start:
            options += ["--device", str(self.device_file)] * 2
        if Feature.KEY_STORE in self.features:
            options += ["--key-stores", str(self._key_stores_file)]
        if Feature.OBJECTS in self.features:
            options += ["--storage", "--storage-port", "0"]
        return options

    def _install_hsm(self) -> None:
        make_tokens(self.folder, _MODULE_TOKEN, _KEY_STORE_TOKEN)
        (self.folder / "pin").touch(0o600)
        (self.folder / "pin").write_text(PASSWORD)
        (self.folder / "anchor.pem").write_text(TRUST_ANCHOR)
        library = f'library = "{LIBRARY}"'
        self.device_file.write_text(f'{library}\ntoken = "{_MODULE_TOKEN}"\npin_file = "pin"\ndomain_keys = false\n')
        cluster = f'{library}\ntoken = "{_KEY_STORE_TOKEN}"\ntrust_anchor = "anchor.pem"\n'
        self._key_stores_file.write_text(f"[clusters.{CLUSTER_ID}]\n{cluster}")
