"""Prepare a pod for its service: seed.py POD SOURCE TARGET [SOURCE TARGET]...

The initial files, whose paths begin with SOURCE, are copied to the volume TARGET. HOST in a path stands for the name of
this host. A volume that has been seeded is left unchanged: a module replaces its keys and destroys the old ones, which
must not come back.
"""

import json
import os
import sys
import tomllib
from pathlib import Path

FILLED = "filled"
RUNTIME = Path(os.environ.get("KEYSTEAD_RUNTIME", "/run/keystead"))
CONFIGURATION = Path(os.environ.get("KEYSTEAD_CONFIGURATION", "/etc/keystead"))


def write(path: Path, content: bytes, mode: int) -> None:
    """Write a file durably."""
    with path.open("wb") as file:
        os.fchmod(file.fileno(), mode)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())


def fill(source: str, target: Path) -> None:
    """Copy all files whose paths begin with ``source``, unless that was done before."""
    if (target / FILLED).exists():
        return
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder = Path(source).parent if source[-1] != "/" else Path(source)
    files = [path for path in folder.glob("*") if path.is_file() and str(path).startswith(source)]
    if not files:
        sys.exit(f"the volume {target} is empty, and the secret with its first files is gone: restore the volume")
    if target.name == "domain":
        require_all_documents(len(files))
    # The link runs as another user. It reads its key, and the domain's documents.
    mode = {"domain": 0o644, "link": 0o640}.get(target.name, 0o600)
    for path in files:
        write(target / str(path).removeprefix(source), path.read_bytes(), mode)
    write(target / FILLED, b"", mode)
    descriptor = os.open(target, os.O_RDONLY | os.O_DIRECTORY)
    os.fsync(descriptor)
    os.close(descriptor)


def require_all_documents(mounted: int) -> None:
    """Exit if a ConfigMap with domain documents is missing or not mounted: the pod would see an outdated domain."""
    file = CONFIGURATION / "domain-size.json"  # absent if version 0.3 or older wrote the objects
    if file.exists() and mounted < (size := json.loads(file.read_text()))["documents"]:
        sys.exit(
            f"only {mounted} of the domain's {size['documents']} documents are mounted: apply all keystead-domain "
            f"ConfigMaps, and set the chart's domainConfigMaps to at least {size['config_maps']}"
        )


def share(folder: Path) -> None:
    """Let the group of the volume, which every container of the pod has, use a folder and the files in it.

    Volumes of version 0.2 have an archiver that ran as the module's user.
    """
    folder.chmod(0o770)
    for path in folder.iterdir():
        if path.stat().st_uid == os.geteuid():  # the archiver has replaced others
            path.chmod(0o660)


def make_data_directory(data: Path) -> None:
    """Make what operators' commands take as the data directory, of links to what this pod has."""
    (data / "run").mkdir(parents=True, exist_ok=True)
    names = tomllib.loads((CONFIGURATION / "modules.toml").read_text())["names"]
    links = {
        "installation.toml": CONFIGURATION / "installation.toml",
        "modules.toml": CONFIGURATION / "modules.toml",
        "domain": Path("/var/lib/keystead/domain"),
        "coordinator": Path("/var/lib/keystead/coordinator"),  # whose key submits what a quorum has signed
        "run/coordinator.sock": RUNTIME / "coordinator" / "socket",
        **{f"run/{name}.sock": RUNTIME / "link" / f"keystead-{name}" / name for name in names},
    }
    for name, target in links.items():
        if not (data / name).is_symlink():
            (data / name).symlink_to(target)


def write_authentication_record(role: str) -> None:
    """Write the installation record from which ``keystead principal`` learns the database of this pod's service.

    Without it, a command would change only this pod's copy of the identity store, without seeing concurrent changes.
    """
    record = tomllib.loads((CONFIGURATION / "installation.toml").read_text())
    record["repository"] = tomllib.loads((CONFIGURATION / f"{role}.toml").read_text())["register"]
    write(RUNTIME / "authentication-installation.toml", "".join(format_fields(record)).encode(), 0o644)


def name_configurations(role: str) -> None:
    """Give the configurations for this pod the names that its containers ask for."""
    for name, target in {"role": role, "link": f"{role}.link"}.items():
        (RUNTIME / f"{name}.toml").unlink(missing_ok=True)
        (RUNTIME / f"{name}.toml").symlink_to(CONFIGURATION / f"{target}.toml")
    sockets = {role: tomllib.loads((CONFIGURATION / f"{role}.toml").read_text())["monitoring"]}
    sockets["link"] = f"unix:{RUNTIME}/link/monitoring"
    processes = "".join(f'"{name}" = "{address}"\n' for name, address in sockets.items())
    (RUNTIME / "metrics.toml").write_text(
        f'host = "::"\nport = 9464\nmonitoring = "unix:{RUNTIME}/metrics/monitoring"\n[processes]\n{processes}'
    )


def trust_proxies(networks: list[str]) -> None:
    """Replace the link to the service's configuration by a copy that lists the chart's load balancers."""
    path = RUNTIME / "role.toml"
    text = path.read_text()
    if "trusted_proxies" in tomllib.loads(text):
        sys.exit("the ConfigMap keystead-configuration sets trusted_proxies: remove that, or the value trustedProxies")
    path.unlink()
    write(path, "".join((*format_fields({"trusted_proxies": networks}), text)).encode(), 0o644)


def configure_fetcher(directory: str, authority: str, authority_files: list[str], token_files: dict[str, str]) -> None:
    """Write the fetcher's configuration: that of ``keystead init``, with the chart's authorities and tokens."""
    fields = tomllib.loads((CONFIGURATION / "fetcher.toml").read_text())
    if authority or authority_files:
        files = filter(None, (fields.get("authorities"), *authority_files))
        bundle = Path(directory, "authorities.pem")
        write(bundle, "\n".join((authority, *(Path(file).read_text() for file in files))).encode(), 0o644)
        fields["authorities"] = str(bundle)
    tokens = fields.pop("bearer_token_files", {}) | token_files
    fields["hosts"] = list(dict.fromkeys((*fields["hosts"], *tokens)))
    lines = format_fields(fields) + (["[bearer_token_files]\n", *format_fields(tokens)] if tokens else [])
    write(Path(directory, "fetcher.toml"), "".join(lines).encode(), 0o644)


def format_fields(fields: dict[str, object]) -> list[str]:
    """Return lines of TOML, which writes strings, numbers, Booleans and lists as JSON does."""
    return [f"{json.dumps(name)} = {json.dumps(value)}\n" for name, value in fields.items()]


pod, *paths = sys.argv[1:]
host = pod.removesuffix("-0")  # the first pod has the name of its workload
role = host.removeprefix("keystead-")
component = role.rstrip("-0123456789")
# A module offers its audit trail in "audit". "archiver" and "events" hold the sockets of its readers. In "fetcher",
# the authentication service requests the keys of identity providers.
for name in {component, role, "link", "audit", "archiver", "events", "fetcher", "metrics"}:
    (RUNTIME / name).mkdir(exist_ok=True)
    (RUNTIME / name).chmod(0o770)
for source, target in zip(paths[::2], map(Path, paths[1::2]), strict=True):
    fill(source.replace("HOST", host), target)
    if target.name == "archiver":
        share(target)
    if target.name == "state" and component == "module":
        (target / "events").mkdir(exist_ok=True)
        share(target / "events")
name_configurations(role)
if proxies := os.environ.get("TRUSTED_PROXIES"):
    trust_proxies(json.loads(proxies))
if role == "coordinator":
    make_data_directory(RUNTIME / "data")
if component == "authentication":
    write_authentication_record(role)
if settings := os.environ.get("FETCHER_SETTINGS"):
    configure_fetcher(**json.loads(settings))
