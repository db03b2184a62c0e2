"""Runs operator commands against an installation on Kubernetes, through ``kubectl``."""
