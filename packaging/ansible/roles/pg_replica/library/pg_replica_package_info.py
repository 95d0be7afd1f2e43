"""Reports which of pg_replica's packages a machine has, and which file it should get. It changes nothing."""

import re
from functools import cmp_to_key
from pathlib import Path

from ansible.module_utils import distro
from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.common.sys_info import get_distribution_codename

DOCUMENTATION = """
module: pg_replica_package_info
short_description: Inspect a machine's package for the role
description:
  - Returns C(codename), C(is_installed), and C(source), which is the text of the repository's sources file.
  - C(file) is the one of I(files) to install, or empty if the machine has what it should.
  - C(lacks_others) says whether one of I(others) is not installed.
options:
  name:
    description: The package.
    type: str
    required: true
  version:
    description: A version, C(latest), or empty to keep what is installed.
    type: str
    default: ""
  directory:
    description: Where I(files) are on the control machine. Empty if the packages come from a repository.
    type: str
    default: ""
  files:
    description: The names of the packages' files.
    type: list
    elements: str
    default: []
  others:
    description: Other packages, as Ansible's module for apt takes them.
    type: list
    elements: str
    default: []
"""

SOURCE = Path("/etc/apt/sources.list.d/pg_replica.sources")


def revision_suffix():
    """How scripts/package.sh --cluster marks a package that was built on this release."""
    release = distro.os_release_info()
    if not release.get("version_id"):
        return f"~{release.get('version_codename')}"
    return f".{release.get('id', 'linux').replace('debian', 'deb')}{release['version_id']}"


def installed_version(module, name):
    query = ["dpkg-query", "--show", "--showformat=${db:Status-Status} ${Version}", "--", name]
    status, _, version = module.run_command(query, expand_user_and_vars=False)[1].partition(" ")
    return version if status == "installed" else None


def choose_file(module, installed):
    name, wanted, files = (module.params[key] for key in ("name", "version", "files"))
    if installed is not None and wanted in ("", installed):
        return ""

    def compare(one, other):
        return 1 if module.run_command(["dpkg", "--compare-versions", one, "gt", other])[0] == 0 else -1

    ending = f"_{module.run_command(['dpkg', '--print-architecture'], check_rc=True)[1].strip()}.deb"
    versions = [file.split("_")[1] for file in files if file.startswith(f"{name}_") and file.endswith(ending)]
    versions = [version for version in versions if wanted in ("", "latest", version)]
    if not versions:
        module.fail_json(
            msg=f"{module.params['directory']} has no file {name}_{'*' if wanted in ('', 'latest') else wanted}{ending}. "
            f"It has {', '.join(sorted(files)) or 'no packages'}. "
            "Build the packages with scripts/package.sh --cluster, whose --pg must agree with pg_replica_postgres_version."
        )
    fitting = [version for version in versions if version.endswith(revision_suffix())]
    version = max(fitting or versions, key=cmp_to_key(compare))
    if wanted == "latest" and installed is not None and compare(version, installed) < 0:
        return ""
    if not fitting and re.search(r"[.~][a-z]", version.partition("-")[2]):
        module.warn(f"{name} {version} was not built on {get_distribution_codename()}, which this machine runs.")
    return f"{name}_{version}{ending}"


def main():
    module = AnsibleModule(
        argument_spec={
            "name": {"type": "str", "required": True},
            "version": {"type": "str", "default": ""},
            "directory": {"type": "str", "default": ""},
            "files": {"type": "list", "elements": "str", "default": []},
            "others": {"type": "list", "elements": "str", "default": []},
        },
        supports_check_mode=True,
    )
    if module.get_bin_path("apt-get") is None:
        module.fail_json(msg="This role needs apt, as on Debian and Ubuntu. For RPM systems, see docs/setup/packages.md.")
    installed = installed_version(module, module.params["name"])
    others = [re.split("[=>]", package)[0] for package in module.params["others"]]
    module.exit_json(
        codename=get_distribution_codename(),
        is_installed=installed is not None,
        lacks_others=any(installed_version(module, name) is None for name in others),
        source=SOURCE.read_text("utf-8") if SOURCE.exists() else "",
        file=choose_file(module, installed) if module.params["directory"] else "",
    )


if __name__ == "__main__":
    main()
