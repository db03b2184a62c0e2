"""The differences between systemd, containers and Kubernetes."""
