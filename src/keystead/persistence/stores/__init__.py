"""The encrypted stores of single services, and their copies in the shared database."""
