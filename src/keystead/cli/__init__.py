"""The command-line interface (CLI).

Results go to standard output. Errors and suggested next steps go to standard error, in lower case and without a final
period.
"""
