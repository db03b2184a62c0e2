"""Automatic backups on Kubernetes, where no single process can read all volumes."""
