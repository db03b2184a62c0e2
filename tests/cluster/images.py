"""The file system of a node, and the images that it runs. Nothing is pulled from a registry.

Building the Containerfile takes minutes, so its result is cached. Each image adds one layer with its own program.
"""

import fcntl
import hashlib
import json
import shutil
import subprocess
import tarfile
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from tests.acceptance.service import REPOSITORY
from tests.containers import base_images
from tests.release_files import find_last_release_file

PROGRAM_0_2 = Path(__file__).with_name("program-0.2.tar.xz")
LAST_RELEASE = find_last_release_file("*/chart.tar.xz").parent
_CACHE = REPOSITORY / "build" / "cluster"
_CONTAINERFILE = "deploy/container/Containerfile"
_PACKAGE_PATH = "opt/keystead/lib/python3.14/site-packages/keystead"
_NODE_PACKAGES = "containerd,runc,containernetworking-plugins,iptables,mount,busybox-static,buildah,netavark"
_BUILD_SCRIPT = f"""
export BUILDAH_ISOLATION=chroot
buildah() {{ command buildah --root /mnt/store --storage-driver overlay "$@"; }}
buildah from --name python scratch
buildah add python /mnt/python.tar
buildah config --env PIP_CERT={base_images.TRUSTED_CERTIFICATES} --env PATH={base_images.PROGRAM_PATH} python
buildah commit python localhost/python
buildah build --pull=never --network=host --ulimit nofile=4096:4096 --ulimit nproc=4096:4096 --tag keystead \
    --build-arg PYTHON_IMAGE=localhost/python --output /mnt/root --file /media/{_CONTAINERFILE} /media
buildah inspect --type image keystead > /mnt/image.json
"""


class Image(msgspec.Struct, frozen=True):
    configuration: Mapping[str, Any]
    """The field ``config`` of an OCI image."""
    layers: tuple[Path, ...]


def build_node_system() -> Path:
    """Return the root directory of a Debian 13 with a container runtime."""
    return _build_once("node", _bootstrap_node) / "root"


def build_keystead_image(package: Path) -> Image:
    """Return the Containerfile's image with this version of the package."""
    base = _build_base()

    def build_layer(folder: Path) -> None:
        target = folder / "root" / _PACKAGE_PATH
        shutil.copytree(package, target, ignore=shutil.ignore_patterns("__pycache__"))
        mounts = ("--ro-bind", base / "root", "/", "--bind", target, f"/{_PACKAGE_PATH}")
        compiling = ("-m", "compileall", "-q", "--invalidation-mode=unchecked-hash", f"/{_PACKAGE_PATH}")
        subprocess.run(["bwrap", "--clearenv", *mounts, "/opt/keystead/bin/python", *compiling], check=True)
        _pack_layer(folder)
        shutil.rmtree(folder / "root")

    files = [path for path in sorted(package.rglob("*")) if path.is_file() and path.suffix != ".pyc"]
    program = _build_once(f"program-{_hash_files(files)}", build_layer)
    configuration = json.loads((base / "image.json").read_text())["OCIv1"]["config"]
    return Image(configuration, (base / "layer.tar", program / "layer.tar"))


def build_program_image(program: Path, *arguments: str) -> Image:
    """Return an image that runs a program that needs no library but libc."""

    def build_layer(folder: Path) -> None:
        (folder / "root" / "usr" / "bin").mkdir(parents=True)
        shutil.copy(program, folder / "root" / "usr" / "bin")
        _pack_layer(folder)

    layers = (_build_base() / "layer.tar", _build_once(program.name, build_layer) / "layer.tar")
    return Image({"Entrypoint": [program.name, *arguments], "Env": ["PATH=/usr/bin"]}, layers)


def write_archive(images: Mapping[str, Image], file: Path) -> None:
    """Write the images, with their names, in the format of ``docker save``."""
    digests = {layer: _hash_files([layer]) for layer in {layer for image in images.values() for layer in image.layers}}
    architecture = json.loads((_build_base() / "image.json").read_text())["OCIv1"]["architecture"]
    documents: dict[str, Any] = {"manifest.json": []}
    for number, (name, image) in enumerate(images.items()):
        layers = [digests[layer] for layer in image.layers]
        documents["manifest.json"].append({"Config": f"{number}.json", "RepoTags": [name], "Layers": layers})
        documents[f"{number}.json"] = {
            "os": "linux",
            "architecture": architecture,
            "config": image.configuration,
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in layers]},
        }
    with tarfile.open(file, "w") as archive:
        for layer, digest in digests.items():
            archive.add(layer, digest)
        for name, document in documents.items():
            file.with_suffix(".json").write_text(json.dumps(document))
            archive.add(file.with_suffix(".json"), name)


def _build_base() -> Path:
    inputs = [REPOSITORY / _CONTAINERFILE, REPOSITORY / "requirements" / "run.lock"]
    return _build_once(f"base-{_hash_files(inputs)}", _run_containerfile)


def _run_containerfile(folder: Path) -> None:
    shutil.copy(base_images.build_python_archive(), folder / "python.tar")
    mounts = ["--bind", build_node_system(), "/", "--dev", "/dev", "--proc", "/proc", "--bind", folder, "/mnt"]
    mounts += ["--ro-bind", REPOSITORY, "/media", "--tmpfs", "/run"]
    mounts += ["--tmpfs", "/dev/shm"]  # noqa: S108 - a mount point
    for path in ("/sys", "/etc/hosts", "/etc/resolv.conf"):
        mounts += ["--ro-bind", path, path]
    command = ["bwrap", "--unshare-pid", *mounts, "bash", "-ec", _BUILD_SCRIPT]
    subprocess.run(command, env={"PATH": "/usr/sbin:/usr/bin"}, stdin=subprocess.DEVNULL, check=True)
    shutil.rmtree(folder / "store")
    (folder / "python.tar").unlink()
    for path in list((folder / "root" / _PACKAGE_PATH).iterdir()):
        if (REPOSITORY / "src" / "keystead" / path.name).exists():  # the wheel's manual and units stay
            subprocess.run(["rm", "--recursive", path], check=True)
    _pack_layer(folder)


def _bootstrap_node(folder: Path) -> None:
    options = ("--quiet", "--variant=apt", "--dpkgopt=force-unsafe-io", f"--include={_NODE_PACKAGES}")
    subprocess.run(["unshare", "--mount", "mmdebstrap", *options, "trixie", folder / "root"], check=True)


def _pack_layer(folder: Path) -> None:
    subprocess.run(["tar", "--create", "--mode=a+rX", "--file=layer.tar", "-C", "root", "."], cwd=folder, check=True)


def _hash_files(files: Iterable[Path]) -> str:
    return hashlib.sha256(b"".join(path.read_bytes() for path in files)).hexdigest()


def _build_once(name: str, build: Callable[[Path], None]) -> Path:
    """Return a directory of the cache, which ``build`` fills if it is missing."""
    folder, unfinished = _CACHE.resolve() / name, _CACHE.resolve() / f"{name}.unfinished"
    _CACHE.mkdir(parents=True, exist_ok=True)
    with (_CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            subprocess.run(["rm", "--recursive", "--force", "--one-file-system", unfinished], check=True)
            unfinished.mkdir()
            build(unfinished)
            unfinished.rename(folder)
    return folder
