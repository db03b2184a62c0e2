"""What differs between systemd, containers and Kubernetes."""
