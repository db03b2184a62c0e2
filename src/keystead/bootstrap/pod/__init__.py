"""The first container of each pod of the Helm chart: writes the pod's configuration, and prepares its volumes."""
