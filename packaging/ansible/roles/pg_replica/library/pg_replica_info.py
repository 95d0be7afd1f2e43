"""Reports what a machine has of pg_replica. It works before the packages are installed, and changes nothing."""

import json
import os
import re
from urllib.parse import urlsplit

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: pg_replica_info
short_description: Inspect a machine for the role
description:
  - Returns C(has_proxy), C(proxy_nodes), C(is_witness) and C(state).
  - A running node adds C(cluster), C(hosts), C(quorum), C(primary), and its own C(name) and C(port).
  - The state is C(empty), C(unfinished) after an interrupted setup, or C(node).
options:
  proxy_options:
    description: The arguments for C(proxy setup), whose C(--directory) says which of the machine's proxies is meant.
    type: list
    elements: str
    default: []
  expected_members:
    description: The names of the inventory's nodes. The module warns of any other member that is running.
    type: list
    elements: str
"""

PROGRAM = "/usr/bin/pg_replica"


def has_file(name):
    return os.path.exists(f"/etc/pg_replica/{name}")


def read_json(path):
    with open(path, encoding="utf-8") as file:
        return json.load(file)


def inspect_proxy(module, options):
    directory = ["/var/lib/pg_replica-proxy", *re.findall(r"--directory[= ](\S+)", " ".join(options))][-1]
    if not os.path.exists(f"{directory}/proxy.json"):
        return {"has_proxy": False, "proxy_nodes": []}
    # The directory belongs to postgres, who could replace the file with a link.
    _, text, _ = module.run_command(["runuser", "-u", "postgres", "--", "cat", "--", f"{directory}/follow.json"], check_rc=True)
    agents = json.loads(text)["agents"]
    return {"has_proxy": True, "proxy_nodes": [urlsplit(agent).hostname for agent in agents]}


def own_name():
    return read_json("/etc/pg_replica/setup.json")["nodeId"] if has_file("setup.json") else None


def warn_of_others(module, members, expected):
    for member in members:
        if member["member"] not in expected and member["state"] != "unreachable":
            module.warn(
                f"Node {member['member']} at {member['host']} is a running member of the cluster, but the inventory lacks it, "
                f"so it gets no packages. Add its host, or run \"pg_replica remove {member['member']}\"."
            )


def main():
    spec = {
        "proxy_options": {"type": "list", "elements": "str", "default": []},
        "expected_members": {"type": "list", "elements": "str"},
    }
    module = AnsibleModule(argument_spec=spec, supports_check_mode=True)
    # Without root, files that cannot be seen would make a node look empty.
    if os.geteuid() != 0:
        module.fail_json(msg='This role must run as root. Add "become: true" to the play.')
    is_installed = os.path.exists(PROGRAM)
    status, stdout, _ = module.run_command([PROGRAM, "list", "--format=json"]) if is_installed else (1, "", "")
    listing = json.loads(stdout) if status == 0 else {}
    if listing or has_file("node.env") or has_file("witness.env"):
        state = "node"
    else:
        state = "unfinished" if has_file("setup.json") else "empty"
    name, members = own_name(), listing.get("members", [])
    if module.params["expected_members"] is not None:
        warn_of_others(module, members, module.params["expected_members"])
    module.exit_json(
        name=name,
        port=next((member["port"] for member in members if member["member"] == name), None),
        is_witness=has_file("witness.env"),
        state=state,
        cluster=listing.get("cluster"),
        quorum=listing.get("quorum", False),
        primary=listing.get("primary"),
        hosts=[member["host"].lower() for member in members],
        **inspect_proxy(module, module.params["proxy_options"]),
    )


if __name__ == "__main__":
    main()
