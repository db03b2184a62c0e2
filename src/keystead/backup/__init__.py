"""Backups, as the coordinator and the operators' commands share them."""
