"""Commands that install, configure and upgrade hosts: `up`, `init`, `join` and `host`."""
