"""The service's own records in the object store, about buckets, objects and uploads."""
