"""Guards against the known faults of SeaweedFS and Ceph."""
