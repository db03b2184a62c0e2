"""The facts about each command, from which the command line, its help and all advice are built."""
