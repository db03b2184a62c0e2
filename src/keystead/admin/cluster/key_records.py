"""Reads a key's record for a command on the operator's computer, whose mirror has no database."""

from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pod_directory import call_at, open_pod_directory
from keystead.admin.domain.shred_receipts import read_key_record
from keystead.core.keys.record import KeyRecord
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.identifiers import KeyId


def fetch_key_record(cluster: Cluster, key_id: KeyId) -> KeyRecord:
    """Return the record as the coordinator's pod reads it; raises OperatorError."""
    with open_pod_directory(cluster, cluster.find_pod(COORDINATOR_SERVICE)) as data:
        return call_at(data, read_key_record, key_id)
