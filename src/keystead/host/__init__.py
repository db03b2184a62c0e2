"""The installation on one host: its data directory, the configuration of its services, its clock, disk and terminal."""
