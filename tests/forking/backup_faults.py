"""Makes the backup target of a forked process fail, or interrupts its backup command as Ctrl-C does."""

import errno
import os
from importlib import import_module
from pathlib import Path

LOST_ANSWERS = "lost answers"
"""A line in the file of faults: new full backups are stored, but not confirmed. Other lines name unreadable files."""


def install_faults() -> None:
    if file := os.environ.get("KEYSTEAD_TEST_TARGET_FAULTS_FILE"):
        _break_target(Path(file))
    if step := os.environ.get("KEYSTEAD_TEST_INTERRUPT_AT"):
        module, function = step.rsplit(".", 1)
        setattr(import_module(f"keystead.admin.backup.{module}"), function, _press_ctrl_c)


def _press_ctrl_c(*_, **__):
    raise KeyboardInterrupt


def _break_target(faults_file: Path) -> None:
    target = import_module("keystead.backup.target.targets").DirectoryTarget
    upload = target.upload
    unconfirmed = set()

    def fail_if(fault):
        if faults_file.exists() and str(fault) in faults_file.read_text().splitlines():
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    def upload_and_lose_answer(self, name, file):
        upload(self, name, file)
        unconfirmed.add(name)
        fail_if(LOST_ANSWERS)
        unconfirmed.remove(name)

    def guard(read):
        def read_or_fail(self, name, *arguments):
            fail_if(vars(self)["_directory"] / name)
            if name in unconfirmed:
                fail_if(LOST_ANSWERS)
            return read(self, name, *arguments)

        return read_or_fail

    target.upload, target.read, target.download = upload_and_lose_answer, guard(target.read), guard(target.download)
