"""Runs one pg_replica command. Ansible's command module would log its input, and expand $NAME in its arguments."""

import json
import os

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: pg_replica_command
short_description: Run a pg_replica command for the role
description:
  - In check mode, the command is given C(--dry-run).
  - It warns of whatever the command removes from the cluster configuration.
options:
  arguments:
    description: The arguments. With C(--format=json), the result has the parsed output, and its field C(changed) counts.
    type: list
    elements: str
    required: true
  stdin:
    description: Text for standard input, which is not logged.
    type: str
  secret_files:
    description: Options that name a file, each with the file's text. The files exist only in memory. Empty ones are left out.
    type: dict
    default: {}
  unconfirmed_hint:
    description: What to advise in place of C(--yes), if the command asks for a confirmation.
    type: str
"""


def memory_file(text):
    descriptor = os.memfd_create("pg_replica")
    os.write(descriptor, text.encode())
    return descriptor


def parse(text):
    try:
        return json.loads(text)
    except ValueError:
        return None


def describe_differences(differences):
    """The command has already hidden the sensitive values."""
    return {
        side: "".join(f"{one['path']}: {one[side]}\n" for one in differences if one[side] is not None)
        for side in ("before", "after")
    }


def warn_of_removals(module, differences):
    # A rule that has moved is listed as removed and added.
    added = [(one["path"], one["after"]) for one in differences]
    verb = "would remove" if module.check_mode else "has removed"
    for one in differences:
        if one["after"] is None and (one["path"], one["before"]) not in added:
            module.warn(
                f"This run {verb} {one['path']} ({one['before']}) from the cluster configuration, because the role's variables lack it. "
                "To keep it, add it to pg_replica_config."
            )
        if one["path"].endswith(".pg_replica.synchronous") and one["after"] == "async":
            module.warn(
                f"This run {'would end' if module.check_mode else 'has ended'} quorum mode, so a failover can lose commits. "
                'To keep it, set "pg_replica.synchronous: quorum" under postgresql.parameters in pg_replica_config.'
            )


def main():
    module = AnsibleModule(
        argument_spec={
            "arguments": {"type": "list", "elements": "str", "required": True},
            "stdin": {"type": "str", "no_log": True},
            "secret_files": {"type": "dict", "default": {}, "no_log": True},
            "unconfirmed_hint": {"type": "str"},
        },
        supports_check_mode=True,
    )
    files = {option: memory_file(str(text)) for option, text in module.params["secret_files"].items() if text}
    argv = [
        "/usr/bin/pg_replica",
        *module.params["arguments"],
        *(f"{option}=/dev/fd/{descriptor}" for option, descriptor in files.items()),
        *(["--dry-run"] if module.check_mode else []),
    ]
    # Without any data, the command would inherit the terminal of the SSH session.
    status, stdout, stderr = module.run_command(
        argv, data=module.params["stdin"] or "\n", pass_fds=list(files.values()), expand_user_and_vars=False, cwd="/"
    )
    if module.params["unconfirmed_hint"]:
        stderr = stderr.replace("hint: Add --yes.", f"hint: {module.params['unconfirmed_hint']}")
    for line in stderr.splitlines():
        if line.startswith("warning: "):
            module.warn(line.removeprefix("warning: "))

    result = {"rc": status, "stdout": stdout.strip(), "stderr": stderr.strip(), "changed": status == 0}
    output = parse(stdout)
    if output is not None:
        result.update(output=output, changed=output.get("changed", result["changed"]))
        if output.get("differences"):
            result["diff"] = describe_differences(output["differences"])
            warn_of_removals(module, output["differences"])
    if status != 0:
        module.fail_json(msg=stderr[max(stderr.rfind("\nerror: "), 0) :].strip(), **result)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
