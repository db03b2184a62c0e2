"""Sets up and maintains a host's database server and its logins."""
