"""The settings of an installation as one value, which backups and admissions carry to other hosts."""
