"""Fails if a machine has, or would get, a program that is too old. It changes only apt's lists of packages."""

import re

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.pg_replica_apt import apt_get, wait_for_locks

DOCUMENTATION = """
module: pg_replica_version_check
short_description: Check the version of another package for the role
options:
  package:
    description: The package. It passes if apt does not know it, which the installation then reports.
    type: str
    required: true
  oldest:
    description: The oldest version that works.
    type: str
    required: true
  needed_by:
    description: What needs that version, for the error message.
    type: str
    required: true
  hint:
    description: Where to get a newer version, for the error message.
    type: str
    required: true
  version_command:
    description: Prints the version of the installed program. If that program exists, its version counts instead of apt's.
    type: list
    elements: str
"""


def installed_version(module):
    command = module.params["version_command"]
    if not command or module.get_bin_path(command[0]) is None:
        return None
    found = re.search(r"\d+(\.\d+)+", module.run_command(command)[1])
    return found and found[0]


def offered_version(module):
    policy = module.run_command(["apt-cache", "policy", module.params["package"]], environ_update={"LC_ALL": "C"})[1]
    found = re.search(r"Candidate: (?:\d+:)?(\d+(\.\d+)*)", policy)
    return found and found[1]


def is_too_old(module, version):
    def numbers(text):
        return [int(number) for number in text.split(".")]

    return numbers(version) < numbers(module.params["oldest"])


def refuse(module, finding, advice):
    module.fail_json(msg=f"{finding}, but {module.params['needed_by']} needs {module.params['oldest']} or later. {advice}")


def check_offer(module):
    version = offered_version(module)
    if version and not is_too_old(module, version):
        return
    # The lists may be missing, or older than a source that has the version.
    wait_for_locks(module)
    stale = apt_get(module, ["update"], {})
    version = offered_version(module)
    if version and is_too_old(module, version):
        advice = module.params["hint"] if stale is None else f"{module.params['hint']} apt-get update has also failed: {stale}"
        refuse(module, f"apt offers {module.params['package']} {version}", advice)


def main():
    required = {"type": "str", "required": True}
    module = AnsibleModule(
        argument_spec={
            "package": required,
            "oldest": required,
            "needed_by": required,
            "hint": required,
            "version_command": {"type": "list", "elements": "str"},
        },
        supports_check_mode=True,
    )
    installed = installed_version(module)
    if installed and is_too_old(module, installed):
        refuse(module, f"This machine has {module.params['package']} {installed}", f"Upgrade it. {module.params['hint']}")
    if not installed and module.get_bin_path("apt-cache"):
        check_offer(module)
    module.exit_json()


if __name__ == "__main__":
    main()
