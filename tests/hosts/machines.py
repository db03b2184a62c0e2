"""Test machines: systemd-nspawn containers that boot systemd, each with its own disk and network.

Unless its disk has its own root file system, a machine sees the test machine's ``/usr`` under an overlay, and so every
program that is installed here. It shares nothing else, and starts no service unless a test enables it. Its mounts are
in a private namespace and its processes end with the test, so any number of tests can run machines at once.
"""

import errno
import fcntl
import os
import pwd
import resource
import shlex
import signal
import struct
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import psutil

from tests.acceptance.network import Namespace
from tests.acceptance.probes import TIMEOUT_SECONDS, wait_until
from tests.hosts.pages import substitute
from tests.questions import answer_questions

CGROUP_PREFIX = os.environ.get("KEYSTEAD_TEST_CGROUP_PREFIX", "keystead-test")
"""``.ci/contain`` sets it, to find the cgroups that a killed run has left."""
_ENVIRONMENT = {"HOME": "/root", "LANG": "C.UTF-8", "PATH": "/usr/local/bin:/usr/sbin:/usr/bin"}
_COPIED_ETC_PATTERNS = ("alternatives", "dbus-1", "debian_version", "group", "ld.so.*", "login.defs", "os-release")
_COPIED_ETC_PATTERNS += ("pam.d", "passwd", "python3*", "security", "ssl/openssl.cnf")
"""What the programs in ``/usr`` need of ``/etc``."""
_MASKED_UNITS = ("console-getty.service", "getty-static.service", "systemd-logind.service")
_EXT4_IOC_SHUTDOWN = 0x8004587D
_EXT4_GOING_FLAGS_NOLOGFLUSH = 2
_EXT4_BLOCK_BYTES = 4096
_PARENT_THREAD = ThreadPoolExecutor(1)
"""Starts all machines. A machine is killed when the thread that started it ends, and this thread ends last."""


class Disk:
    """A machine's files: an overlay directory on top of a base disk, which must not change anymore."""

    def __init__(self, folder: Path, base: Disk | None = None, system: Path | None = None) -> None:
        """Use a directory, which may contain files from an earlier use.

        Without a base, the disk starts from the root file system in ``system``, or else from a minimal one.
        """
        self.folder, self._base = folder, base
        self.system: Path | None = system if base is None else base.system
        self._writable = folder
        self.files = folder / "files"
        """What was written outside of ``/usr``. Change it only while no machine uses the disk."""
        if not folder.exists():
            for name in ("files", "files.work", "usr", "usr.work", "empty", "mounted"):
                (folder / name).mkdir(parents=True)
            if base is None and system is None:
                _make_bare_system(self.files)

    def build_container_command(self, *arguments: str) -> list[str]:
        """Return the command that runs systemd-nspawn on this disk."""
        root = self.folder / "mounted"
        container = ["systemd-nspawn", "--quiet", f"--directory={root}", "--register=no", "--keep-unit"]
        container += [
            f"--machine=keystead-{uuid4().hex}",
            "--kill-signal=SIGKILL",  # what it does on SIGTERM. If it were killed itself, the machine would run on
            "--link-journal=no",
            "--timezone=off",
            "--resolv-conf=off",
            *arguments,
        ]
        script = " && ".join([*self._list_mount_commands(root), f"exec {shlex.join(container)}"])
        return ["setpriv", "--pdeathsig=TERM", "unshare", "--mount", "sh", "-c", script]

    def build_mounted_command(self, script: str) -> list[str]:
        """Return the command that runs a script of the test machine in the root directory of this disk."""
        root = self.folder / "mounted"
        return ["unshare", "--mount", "sh", "-c", " && ".join([*self._list_mount_commands(root), f"cd {root}", script])]

    def _list_mount_commands(self, root: Path) -> list[str]:
        return [
            self._build_overlay_command("files", self.system or self.folder / "empty", root),
            self._build_overlay_command("usr", (self.system or Path("/")) / "usr", root / "usr"),
        ]

    def _build_overlay_command(self, part: str, lowest: Path, mount_point: Path) -> str:
        lower = ":".join(map(str, (*(layer / part for layer in self._list_base_directories()), lowest)))
        options = f"lowerdir={lower},upperdir={self._writable / part},workdir={self._writable / part}.work"
        return shlex.join(["mount", "-t", "overlay", "overlay", "-o", options, str(mount_point)])

    def _list_base_directories(self) -> Iterator[Path]:
        base = self._base
        while base is not None:
            yield base.folder
            base = base._base  # noqa: SLF001 - of this class


class Ext4Disk(Disk):
    """A disk with a file system of its own, so that it can be full, and a power cut loses what was not flushed.

    It is mounted only in the namespace of the container, so its methods take the ID of that process.
    """

    def __init__(self, folder: Path, base: Disk, size_bytes: int) -> None:
        """Format a sparse file in a new folder."""
        super().__init__(folder, base)
        self._image, self._writable = folder / "ext4.img", folder / "ext4"
        self._writable.mkdir()
        with self._image.open("wb") as image:
            image.truncate(size_bytes)
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", "-E", "lazy_journal_init=1", self._image], check=True)

    def _list_mount_commands(self, root: Path) -> list[str]:
        folders = [str(self._writable / name) for name in ("files", "files.work", "usr", "usr.work")]
        return [
            shlex.join(["mount", "-o", "loop,noinit_itable", str(self._image), str(self._writable)]),
            shlex.join(["mkdir", "-p", *folders]),
            *super()._list_mount_commands(root),
        ]

    def drop_unflushed_data(self, container_pid: int) -> None:
        """Shut the file system down without writing its cached data or its journal."""
        mount_point = os.open(self._find_mount_point(container_pid), os.O_RDONLY)
        try:
            fcntl.ioctl(mount_point, _EXT4_IOC_SHUTDOWN, struct.pack("I", _EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(mount_point)

    def wait_until_unmounted(self) -> None:
        """Return when the loop device is gone. Until then, a new mount would get the file system that was shut down."""
        wait_until(lambda: not subprocess.check_output(["losetup", "--associated", self._image]))

    def fill(self, container_pid: int) -> None:
        """Allocate every free block to a file that the machine does not see."""
        with (self._find_mount_point(container_pid) / "filler").open("ab") as filler:
            chunk_bytes = 1 << 30
            while chunk_bytes >= _EXT4_BLOCK_BYTES:
                try:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, chunk_bytes)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    chunk_bytes //= 2

    def free(self, container_pid: int) -> None:
        """Undo ``fill``."""
        (self._find_mount_point(container_pid) / "filler").unlink()

    def _find_mount_point(self, container_pid: int) -> Path:
        mount_point = Path(f"/proc/{container_pid}/root{self._writable}")
        # Without the mount, this path is on the test machine's own disk, which must be neither filled nor shut down.
        assert mount_point.stat().st_dev != self.folder.stat().st_dev, f"{self._image} is not mounted"
        return mount_point


def _make_bare_system(root: Path) -> None:
    for name in ("dev", "etc/systemd/system", "opt", "proc", "root", "run", "sys", "usr", "var/lib", "var/log/journal"):
        (root / name).mkdir(parents=True)
    for name in ("tmp", "var/tmp"):
        (root / name).mkdir()
        (root / name).chmod(0o1777)
    for name in ("bin", "lib", "lib64", "sbin"):
        (root / name).symlink_to(f"usr/{name}")
    found = [path.relative_to("/") for pattern in _COPIED_ETC_PATTERNS for path in Path("/etc").glob(pattern)]
    subprocess.run(["cp", "--archive", "--parents", *found, root], cwd="/", check=True)
    (root / "etc" / "machine-id").touch()
    for unit in _MASKED_UNITS:
        (root / "etc" / "systemd" / "system" / unit).symlink_to(os.devnull)


class ControlGroup:
    """A machine's own cgroup. In a shared one, each systemd would see the units of all machines."""

    def __init__(self, *, has_controllers: bool = False) -> None:
        """Create the cgroup below this process's: in the hierarchies in which systemd tracks processes, or in all."""
        own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        name, self._folders = f"{CGROUP_PREFIX}-{uuid4().hex}", []
        for mount in psutil.disk_partitions(all=True):
            if mount.fstype == "cgroup2" or (mount.fstype == "cgroup" and "name=systemd" in mount.opts):
                parent = own["" if mount.fstype == "cgroup2" else "name=systemd"]
                self._folders.append(Path(mount.mountpoint + parent) / name)
            elif mount.fstype == "cgroup" and has_controllers:
                self._folders.append(Path(mount.mountpoint + own[Path(mount.mountpoint).name]) / name)
        for folder in self._folders:
            folder.mkdir()
            for setting in ("cpuset.cpus", "cpuset.mems"):  # in cgroup v1, they start empty, which admits no process
                if (folder.parent / setting).exists() and (folder / setting).exists():
                    (folder / setting).write_text((folder.parent / setting).read_text())
            if (folder / "cpu.shares").exists():  # by default, a whole machine weighs as much as one thread outside
                (folder / "cpu.shares").write_text("4096")

    def is_empty(self) -> bool:
        """Whether all its processes have exited."""
        return not any(file.read_text() for folder in self._folders for file in folder.rglob("cgroup.procs"))

    def wrap_command(self, command: list[str]) -> list[str]:
        """Return a command that runs another one in this group."""
        entering = "".join(f"echo $$ > {shlex.quote(str(one / 'cgroup.procs'))} && " for one in self._folders)
        return ["sh", "-c", f'{entering}exec "$@"', "sh", *command]

    def remove(self) -> None:
        """Remove the cgroup. Its processes must have exited."""
        for folder in self._folders:
            for inner, _, _ in os.walk(folder, topdown=False):
                Path(inner).rmdir()


class Machine:
    """A test machine, on which the test is root."""

    def __init__(self, name: str, address: str, disk: Disk, network: Namespace) -> None:
        """The machine is off until ``boot``."""
        self.name, self.address, self.network, self._disk = name, address, network, disk
        self._running: tuple[subprocess.Popen[bytes], ControlGroup] | None = None
        self._systemd = 0
        self.mounts: dict[str, Path] = {}
        """The directories of the test machine that it gets when it boots, by mount point."""

    @property
    def disk(self) -> Disk:
        """Its disk, which may be changed while the machine is off."""
        return self._disk

    @property
    def is_on(self) -> bool:
        """Whether the machine is running."""
        return self._running is not None

    @property
    def files(self) -> Path:
        """Its root directory while it is on."""
        return Path(f"/proc/{self._systemd}/root")

    def boot(self) -> None:
        """Start the machine, and wait until systemd has started the enabled units."""
        group, console = ControlGroup(), self._disk.folder / "console"
        command = self._disk.build_container_command(
            "--boot",
            f"--hostname={self.name}",
            f"--network-namespace-path={self.network.path}",
            "--system-call-filter=memfd_secret @memlock",
            "--capability=CAP_IPC_LOCK",
            *(f"--bind={source}:{target}" for target, source in self.mounts.items()),
            "systemd.unit=multi-user.target",
        )
        with console.open("ab") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            container = _PARENT_THREAD.submit(
                subprocess.Popen, group.wrap_command(command), env=_ENVIRONMENT, **streams
            ).result()
        self._running = container, group

        def has_started() -> bool:
            assert container.poll() is None, console.read_text()
            with suppress(psutil.NoSuchProcess):
                for child in psutil.Process(container.pid).children():
                    if child.name() == "systemd":
                        self._systemd = child.pid
                        return self.try_run("systemctl is-system-running").stdout.strip() in {"running", "degraded"}
            return False

        wait_until(has_started)

    def lose_power(self) -> None:
        """End all its processes at once, if it is on. Its network still answers, unless that is unplugged first.

        An ``Ext4Disk`` loses what was not flushed.
        """
        if self._running is not None:
            (container, group), self._running = self._running, None
            if isinstance(self._disk, Ext4Disk) and container.poll() is None:
                self._disk.drop_unflushed_data(container.pid)
            for child in psutil.Process(container.pid).children() if container.poll() is None else ():
                child.send_signal(signal.SIGKILL)
            container.wait()
            group.remove()
            if isinstance(self._disk, Ext4Disk):
                self._disk.wait_until_unmounted()

    @contextmanager
    def fill_disk(self) -> Iterator[None]:
        """Leave no free block on its ``Ext4Disk`` within the block, during which it must stay on."""
        assert isinstance(self._disk, Ext4Disk)
        assert self._running is not None
        container, _ = self._running
        self._disk.fill(container.pid)
        try:
            yield
        finally:
            self._disk.free(container.pid)

    def list_processes(self) -> list[psutil.Process]:
        """Return all its processes except systemd itself."""
        return psutil.Process(self._systemd).children(recursive=True)

    def try_run(self, command: str, stdin: bytes = b"") -> subprocess.CompletedProcess[str]:
        """Run a bash script as root in ``/root``. The result's ``stdout`` also contains the standard error."""
        result = self._run_in_container(f"exec 2>&1\n{answer_questions(command)}", stdin)
        return subprocess.CompletedProcess(command, result.returncode, (result.stdout + result.stderr).decode())

    def run(self, command: str, stdin: bytes = b"") -> str:
        """Run a bash script, require that it succeeds, and return its output."""
        result = self.try_run(command, stdin)
        assert result.returncode == 0, f"{self.name}# {command}\n{result.stdout}"
        return result.stdout.strip()

    def read(self, path: str) -> bytes:
        """Return the content of a file."""
        result = self._run_in_container(f"cat {shlex.quote(path)}", b"")
        assert result.returncode == 0, result.stderr
        return result.stdout

    def read_archive(self, *paths: str) -> bytes:
        """Return a tar archive of files and directories."""
        self.run(f"tar --create --file /run/archive {shlex.join(paths)}")
        return self.read("/run/archive")

    def write(self, path: str, content: str | bytes, mode: int = 0o644, owner: str = "root") -> None:
        """Create or replace a file, with its parent directories."""
        stdin = content.encode() if isinstance(content, str) else content
        self.run(f"install -D -m {mode:o} -o {owner} <(cat) {shlex.quote(path)}", stdin)

    def edit(self, path: str, changes: dict[str, str]) -> None:
        """Replace strings in a file, which must contain them."""
        self.run(f"cat > {shlex.quote(path)}", substitute(self.read(path).decode(), changes).encode())

    def apply(self, settings: str) -> None:
        """Apply further lines of ``keystead.toml``. Tables go to its end, and other settings to its top."""
        path = "/etc/keystead/keystead.toml"
        text = self.read(path).decode()
        self.run(
            f"cat > {path}", (f"{text}{settings}\n" if settings.startswith("[") else f"{settings}\n{text}").encode()
        )
        self.run("keystead host apply --yes || [ $? = 6 ]")

    def copy(self, path: str, to: Machine) -> None:
        """Copy a file into ``/root`` of another machine."""
        to.write(Path(path).name, self.read(path), 0o600)

    def unpack_packages(self, *packages: str) -> None:
        """Copy the files outside ``/usr`` of the test machine's Debian packages. Their users exist already."""
        listed = subprocess.check_output(["dpkg-query", "--listfiles", *packages], text=True).splitlines()
        files = "\n".join(one for one in listed if one.startswith(("/etc/", "/var/")) and "/init.d" not in one)
        packing = ["tar", "--create", "--no-recursion", "--absolute-names", "--files-from=-"]
        self.run("tar --extract --absolute-names", subprocess.check_output(packing, input=files.encode()))

    def make_home(self, user: str) -> None:
        """Create the home directory of a package's user, as the package's installation does."""
        self.run(f"install -d -o {user} -g {user} {pwd.getpwnam(user).pw_dir}")

    def _run_in_container(self, script: str, stdin: bytes) -> subprocess.CompletedProcess[bytes]:
        assert self.is_on, f"{self.name} is off"
        entering = ["nsenter", f"--target={self._systemd}", "--all", "--root", "--wdns=/root"]
        command = [*entering, "bash", "-e", "-o", "pipefail", "-c", script]
        return subprocess.run(
            command,
            input=stdin,
            capture_output=True,
            check=False,
            env=_ENVIRONMENT,
            timeout=3 * TIMEOUT_SECONDS,
            umask=0o022,
        )


def can_lock_memory() -> bool:
    """Whether units get ``LimitMEMLOCK=infinity``, without which strict modules do not start."""
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[1] == resource.RLIM_INFINITY:
        return True
    return subprocess.run(["prlimit", "--memlock=unlimited", "true"], check=False, capture_output=True).returncode == 0
