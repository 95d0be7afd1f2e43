"""Asks apt whether an installation would work. It changes only apt's lists of the machine's existing sources."""

import os

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.pg_replica_apt import apt_get, wait_for_locks

DOCUMENTATION = """
module: pg_replica_apt_trial
short_description: Try an installation for the role
options:
  packages:
    description: Arguments for C(apt-get install).
    type: list
    elements: str
    required: true
  directory:
    description: A temporary directory that apt can read.
    type: str
    required: true
  source:
    description: The text that the repository's sources file would have. Empty if there is no repository.
    type: str
    default: ""
"""

SOURCE = "pg_replica.sources"

REQUIREMENTS = (
    "A version of PostgreSQL that the distribution lacks needs the PGDG repository, and a package of pg_replica that was built with --pg. "
    "A proxy needs HAProxy 2.6 or later. Build the packages on the release that this machine runs."
)


def link_missing(source, target):
    for name in set(os.listdir(source) if os.path.isdir(source) else []) - set(os.listdir(target)):
        os.symlink(f"{source}/{name}", f"{target}/{name}")


def read_repository(module, parts, lists):
    """Returns the settings with which apt sees the repository. A source that apt cannot read would fail every later update."""
    os.umask(0o022)
    for directory in (parts, lists, f"{lists}/partial"):
        os.mkdir(directory)
    with open(f"{parts}/{SOURCE}", "w", encoding="utf-8") as file:
        file.write(module.params["source"])
    settings = {"Dir::Etc::SourceParts": parts, "Dir::State::Lists": lists, "Dir::Cache::pkgcache": "", "Dir::Cache::srcpkgcache": ""}
    complaint = apt_get(module, ["update"], {**settings, "Dir::Etc::SourceList": "/dev/null", "APT::Update::Error-Mode": "any"})
    if complaint is not None:
        module.fail_json(
            msg=f"apt cannot use the repository, so it was not added: {complaint} Check the URL and the key. "
            "If it lacks this machine's release, run scripts/package.sh --cluster on that release, "
            "and add the files with scripts/release.sh --no-build."
        )
    return settings


def main():
    module = AnsibleModule(
        argument_spec={
            "packages": {"type": "list", "elements": "str", "required": True},
            "directory": {"type": "str", "required": True},
            "source": {"type": "str", "default": ""},
        },
        supports_check_mode=True,
    )
    # Only Ansible's module understands a minimum version.
    packages = [package.partition(">=")[0] for package in module.params["packages"]]
    wait_for_locks(module)
    parts, lists = (f"{module.params['directory']}/{name}" for name in ("parts", "lists"))
    settings = read_repository(module, parts, lists) if module.params["source"] else {}
    # An unrelated source may be broken. If a needed one is, a package will be missing.
    stale = apt_get(module, ["update"], {})
    if settings:
        link_missing("/etc/apt/sources.list.d", parts)
        link_missing("/var/lib/apt/lists", lists)
    complaint = apt_get(module, ["install", "--simulate", "--no-remove", "--", *packages], settings)
    if complaint is not None:
        names = ", ".join(os.path.basename(package) for package in packages)
        advice = REQUIREMENTS if stale is None else f"apt-get update has also failed: {stale}"
        module.fail_json(msg=f"apt cannot install {names}, so nothing was installed: {complaint} {advice}")
    # The automatic upgrades follow the update of the lists.
    wait_for_locks(module)
    module.exit_json()


if __name__ == "__main__":
    main()
