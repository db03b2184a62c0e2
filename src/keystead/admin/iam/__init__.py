"""Commands that manage principals, identity providers, policies and sessions."""
