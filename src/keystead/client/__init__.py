"""The commands for people who use keys. They are ordinary clients of the front end."""
