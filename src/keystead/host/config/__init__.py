"""Configuration files of the services: their schema, TOML encoding, and generation for each layout."""
