"""``keystead objects check-store``: tests an object store for the behaviors that the storage service depends on.

``checks`` lists them, ``scratch_bucket`` sends their requests, and ``command`` runs them and prints the report.
"""
