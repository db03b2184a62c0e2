"""``keystead --namespace NAME host admit``: makes the domain list the keys that the pods have."""
