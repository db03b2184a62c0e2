"""The supervisor that ``keystead up`` runs.

``watchdog`` is the outermost process, and restarts the supervisor. The supervisor's entry point, ``main``, creates a
domain if necessary (``first_start``), and keeps the services running as child processes (``children``).
"""
