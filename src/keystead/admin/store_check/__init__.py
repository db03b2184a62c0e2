"""``keystead objects check-store``: tries the behaviours that the storage service depends on against an object store.

``checks`` lists them, ``scratch_bucket`` sends their requests, and ``command`` runs them and prints the report.
"""
