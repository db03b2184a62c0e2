"""Stands in for a storage driver. Volumes are directories, which every node has in ``/disks``."""

import shutil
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
            "hostPath": {"path": f"/disks/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
        }
    else:
        # Like a cloud's new ext4 disk, which can move between nodes.
        (disks / name / "lost+found").mkdir(mode=0o700, exist_ok=True)
        anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        spec |= {"local": {"path": f"/disks/{name}"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}}}
    metadata = {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": _DRIVER}}
    api.send_request("POST", _VOLUMES, {"metadata": metadata, "spec": spec})
