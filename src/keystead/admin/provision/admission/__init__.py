"""Adds and removes hosts from an operator's computer, and gives admitted hosts the installation's settings."""
