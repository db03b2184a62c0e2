"""Volumes of pods as directories, with the owners, modes and links that a kubelet gives them."""

import os
import shutil
import stat
from base64 import b64decode
from pathlib import Path

from tests.cluster.control_plane import Api, KubeObject

_DRIVER = "folders.example"
_VOLUMES = "/api/v1/persistentvolumes"
LOCAL_STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "local-path", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": _DRIVER,
    "volumeBindingMode": "WaitForFirstConsumer",
}
"""Like the default class of k3s: a volume is a directory with mode 0777 on the node of the first pod that uses it."""


class MissingError(Exception):
    """A resource that a pod needs does not exist yet, so the pod waits."""


def provision(api: Api, disks: Path) -> None:
    """Make a volume for each new claim, and destroy those that were released, as a storage class does."""
    for claim in api.list_objects("/api/v1/persistentvolumeclaims"):
        if "volumeName" not in claim["spec"]:
            _create_volume(api, claim, disks)
    for volume in api.list_objects(_VOLUMES):
        if volume["status"]["phase"] == "Released" and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete":
            shutil.rmtree(disks / volume["metadata"]["name"], ignore_errors=True)
            api.send_request("DELETE", f"{_VOLUMES}/{volume['metadata']['name']}")


def _create_volume(api: Api, claim: KubeObject, disks: Path) -> None:
    name = f"pvc-{claim['metadata']['uid']}"
    storage_class = claim["spec"].get("storageClassName")
    node = claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node")
    if storage_class and not node:
        return
    (disks / name).mkdir(parents=True, exist_ok=True)
    spec = {
        "accessModes": claim["spec"]["accessModes"],
        "capacity": claim["spec"]["resources"]["requests"],
        "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
        "persistentVolumeReclaimPolicy": "Delete",
    }
    if storage_class:
        (disks / name).chmod(0o777)
        on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
        spec |= {
            "storageClassName": storage_class,
            "hostPath": {"path": str(disks / name)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
        }
    else:
        spec["csi"] = {"driver": _DRIVER, "volumeHandle": name}
    metadata = {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": _DRIVER}}
    api.send_request("POST", _VOLUMES, {"metadata": metadata, "spec": spec})


def prepare(api: Api, pod: KubeObject, volume: KubeObject, folder: Path, disks: Path) -> Path:
    """Return the directory with a volume of a pod; raises MissingError."""
    group = pod["spec"]["securityContext"].get("fsGroup")
    if claim := volume.get("persistentVolumeClaim"):
        return _prepare_claim(api, pod, claim, disks)
    if "emptyDir" in volume:
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o1777 if volume["emptyDir"].get("medium") else 0o777)
        if group:
            _grant_group_access(folder, group, 0o660)
    elif not folder.exists():
        sources = volume.get("projected", {}).get("sources", [volume])
        files = {name: content for source in sources for name, content in _read_source_files(api, pod, source).items()}
        (folder / "..data").mkdir(parents=True)
        for name, content in files.items():
            (folder / "..data" / name).write_bytes(content)
            (folder / name).symlink_to(f"..data/{name}")
        if group:
            _grant_group_access(folder, group, 0o440)
    return folder


def _prepare_claim(api: Api, pod: KubeObject, claim: KubeObject, disks: Path) -> Path:
    security = pod["spec"]["securityContext"]
    group = security.get("fsGroup")
    name = read(api, pod, "persistentvolumeclaims", claim["claimName"])["spec"]["volumeName"]
    folder = disks / name
    is_done = folder.stat().st_gid == group and security.get("fsGroupChangePolicy") == "OnRootMismatch"
    ignores_group = claim.get("readOnly") or "hostPath" in api.send_request("GET", f"{_VOLUMES}/{name}")["spec"]
    if group and not is_done and not ignores_group:
        _grant_group_access(folder, group, 0o660)
    return folder


def read(api: Api, pod: KubeObject, kind: str, name: str, *, optional: bool = False) -> KubeObject:
    """Return an object in the namespace of a pod; raises MissingError."""
    found = api.send_request("GET", f"/api/v1/namespaces/{pod['metadata']['namespace']}/{kind}/{name}")
    if not found and not optional:
        raise MissingError(f"{kind}/{name} does not exist")
    return found


def _read_source_files(api: Api, pod: KubeObject, source: KubeObject) -> dict[str, bytes]:
    if token := source.get("serviceAccountToken"):
        metadata, account = pod["metadata"], pod["spec"]["serviceAccountName"]
        bound = {"apiVersion": "v1", "kind": "Pod", "name": metadata["name"], "uid": metadata["uid"]}
        path = f"/api/v1/namespaces/{metadata['namespace']}/serviceaccounts/{account}/token"
        audiences = [token["audience"]] if "audience" in token else []
        made = api.send_request("POST", path, {"spec": {"audiences": audiences, "boundObjectRef": bound}})
        return {token["path"]: made["status"]["token"].encode()}
    files = read_data(api, pod, source.get("secret"), source.get("configMap"))
    items = (source.get("secret") or source["configMap"]).get("items")
    if missing := [item["key"] for item in items or () if item["key"] not in files]:
        raise MissingError(f"{source} lacks {missing}")
    return {item["path"]: files[item["key"]] for item in items} if items else files


def read_data(
    api: Api, pod: KubeObject, secret: KubeObject | None, configuration: KubeObject | None
) -> dict[str, bytes]:
    """Return the data of a Secret or ConfigMap; raises MissingError."""
    named = secret or configuration or {}
    kind, name = "secrets" if secret else "configmaps", named.get("secretName") or named["name"]
    found = read(api, pod, kind, name, optional=named.get("optional", False))
    texts, encoded = ({}, found.get("data", {})) if secret else (found.get("data", {}), found.get("binaryData", {}))
    return {key: text.encode() for key, text in texts.items()} | {
        key: b64decode(value) for key, value in encoded.items()
    }


def _grant_group_access(folder: Path, group: int, mode: int) -> None:
    for path in (folder, *folder.rglob("*")):
        if not path.is_symlink():
            os.chown(path, -1, group)
            path.chmod(path.stat().st_mode | mode | (stat.S_ISGID | 0o110 if path.is_dir() else 0))
