"""Runs apt for the role's modules."""

import os
import time

LOCKS = ("/var/lib/apt/lists/lock", "/var/lib/dpkg/lock-frontend")
LOCK_WAIT_SECONDS = 1800


def is_locked(path):
    try:
        with open(path, encoding="utf-8") as file:
            os.lockf(file.fileno(), os.F_TEST, 0)
    except OSError as error:
        return isinstance(error, (BlockingIOError, PermissionError))
    return False


def wait_for_locks(module):
    """A new machine may be installing its automatic upgrades. Neither "apt-get update" nor dpkg would wait for them."""
    deadline = time.monotonic() + LOCK_WAIT_SECONDS
    while locked := [path for path in LOCKS if is_locked(path)]:
        if time.monotonic() > deadline:
            module.fail_json(
                msg=f"Another program has held {locked[0]} for {LOCK_WAIT_SECONDS // 60} minutes, so nothing was installed. "
                "Let it finish, and run the playbook again."
            )
        time.sleep(1)


def apt_get(module, arguments, settings):
    """Returns apt's complaint, or None."""
    options = [f"-o{name}={value}" for name, value in settings.items()]
    status, stdout, stderr = module.run_command(
        ["apt-get", "-q", *options, *arguments], environ_update={"LC_ALL": "C"}, expand_user_and_vars=False
    )
    unmet = stdout.partition("unmet dependencies:")[2]
    return None if status == 0 else " ".join(f"{unmet} {stderr}".split())
