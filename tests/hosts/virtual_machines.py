"""A Debian machine under QEMU with a TPM, for tests that need a kernel of their own. It has no network."""

import json
import shlex
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

from tests.acceptance.probes import wait_until
from tests.hosts import debian, images
from tests.hosts.machines import Disk

_TIMEOUT_SECONDS = 900
_AGENT = """
import json, subprocess
with open("/dev/virtio-ports/agent", "r+b", buffering=0) as port:
    port.write(b"[0, 0]\\n")
    for line in port:
        result = subprocess.run(["bash", "-ec", json.loads(line)], stdout=-1, stderr=-2, stdin=-3, text=True)
        port.write(json.dumps([result.returncode, result.stdout[-8000:]]).encode() + b"\\n")
"""
_AGENT_UNIT = """
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/usr/bin/python3 /agent.py
User=root
WorkingDirectory=/root
Restart=always
RestartSec=1
"""


def build_root_disk(folder: Path, preparation: str) -> None:
    """Write ``root.img``, ``vmlinuz`` and ``initrd.img`` into a folder. ``preparation`` runs with a network."""
    disk = Disk(folder / "disk", system=debian.bootstrap(debian.CODENAMES[12]))
    checkout = disk.files / images.CHECKOUT.lstrip("/")
    images.copy_checkout(checkout)
    debian.run_with_network(
        disk,
        f"""
        echo 'APT::Get::Assume-Yes "true"; APT::Install-Recommends "false";' > /etc/apt/apt.conf.d/tests
        apt-get --quiet update
        apt-get --quiet install udev e2fsprogs zstd linux-image-cloud-amd64
        {preparation}
        {debian.INSTALL_PYTHON_SCRIPT}
        {images.CHECKOUT}/deploy/systemd/install
        echo {shlex.quote(_AGENT)} > /agent.py
        echo {shlex.quote(_AGENT_UNIT)} > /etc/systemd/system/agent.service
        truncate --size=0 /etc/machine-id
        systemctl mask apt-daily.timer apt-daily-upgrade.timer
        systemctl add-wants multi-user.target agent.service
        """,
    )
    copying = f"mkfs.ext4 -q -d . {folder}/root.img 4G && cp -L vmlinuz initrd.img {folder}"
    subprocess.run(disk.build_mounted_command(copying), check=True)


class VirtualMachine:
    """Boots the disk of ``build_root_disk``, with an empty second disk as ``/dev/vdb``."""

    def __init__(self, folder: Path, system: Path, data_bytes: int = 1 << 29) -> None:
        """Copy the files of ``build_root_disk`` from ``system`` into ``folder``. The machine is off until ``boot``."""
        subprocess.run(["cp", "--sparse=always", "root.img", "vmlinuz", "initrd.img", folder], cwd=system, check=True)
        self._folder, self._running = folder, ExitStack()
        self.data_disk = folder / "data.img"
        with self.data_disk.open("wb") as disk:
            disk.truncate(data_bytes)
        self.further_disks: list[Path] = []
        """The images that it gets as ``/dev/vdc`` and so on when it boots."""

    def boot(self, tpm: str, kernel_options: str = "root=/dev/vda") -> None:
        """Start the machine with the TPM of this name, which is new if the name is, and wait until it has booted."""
        folder = self._folder
        (folder / tpm).mkdir(exist_ok=True)
        for name in ("tpm.sock", "agent.sock"):
            (folder / name).unlink(missing_ok=True)
        self._start(f"swtpm socket --tpm2 --tpmstate dir={tpm} --ctrl type=unixio,path=tpm.sock")
        wait_until((folder / "tpm.sock").exists)
        listener = self._running.enter_context(socket.create_server(str(folder / "agent.sock"), family=socket.AF_UNIX))
        listener.settimeout(_TIMEOUT_SECONDS)
        # Inside a virtual machine without these flags, /dev/kvm can exist and yet run no ordinary kernel.
        has_kvm = Path("/dev/kvm").exists() and {"vmx", "svm"} & set(Path("/proc/cpuinfo").read_text().split())
        # An emulated processor is so slow that services miss their time limits, more so on a busy host. With -icount,
        # each instruction takes one nanosecond on the guest's clock, however long the host needs for it.
        accelerator = "-accel kvm -cpu host" if has_kvm else "-accel tcg -cpu Nehalem -icount shift=0"
        # The disks need no syncs, because ``lose_power`` only kills QEMU.
        disks = ("root.img", "data.img", *self.further_disks)
        drives = " ".join(f"-drive file={disk},format=raw,if=virtio,cache=unsafe" for disk in disks)
        # Emulation makes the kernel's mitigations of CPU flaws very slow.
        self._start(
            f"qemu-system-x86_64 {accelerator} -m 2G -nodefaults -display none -serial file:console.log"
            f" -kernel vmlinuz -initrd initrd.img -append '{kernel_options} rw console=ttyS0 quiet mitigations=off'"
            f" {drives}"
            " -chardev socket,id=tpm,path=tpm.sock -tpmdev emulator,id=tpm,chardev=tpm -device tpm-tis,tpmdev=tpm"
            " -chardev socket,id=agent,path=agent.sock -device virtio-serial -device virtio-rng-pci"
            " -device virtserialport,chardev=agent,name=agent"
        )
        connection = self._running.enter_context(listener.accept()[0])
        self._agent = self._running.enter_context(connection.makefile("rw"))
        assert self._agent.readline(), (folder / "console.log").read_text()

    def _start(self, command: str) -> None:
        process = self._running.enter_context(subprocess.Popen(shlex.split(command), cwd=self._folder))
        self._running.callback(process.kill)

    def lose_power(self) -> None:
        """End the machine at once, if it is on."""
        self._running.close()

    def try_run(self, command: str) -> tuple[int, str]:
        """Run a bash script as root, and return its exit status and output."""
        self._agent.write(f"{json.dumps(command)}\n")
        self._agent.flush()
        status, output = json.loads(self._agent.readline())
        print(f"# {command}\n{output}", flush=True)  # noqa: T201 - shown when the test fails
        return status, output

    def run(self, command: str) -> str:
        """Run a bash script, require that it succeeds, and return its output."""
        status, output = self.try_run(command)
        assert status == 0, output
        return output
