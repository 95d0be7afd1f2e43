/** What `doctor` says about credentials that are due for a rotation. */
import { type Finding, warning } from "../../../control/values/findings.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { credentials, describeCredentials, rotateCommand } from "./names.js";
import { type RemovedNode, withinReach } from "./record.js";
import { activeRotation, awaitsConfirmation, wasCanceledAtConfirmation } from "./rotation.js";

type View = Pick<NodeView, "credentials" | "operations" | "members">;

const dismiss = 'If that has been done by hand or is not needed, run "pg_replica rotate --dismiss".';

/** The machines that have left the cluster with credentials that still work. */
export function formerHolders({ credentials: record, members }: View): RemovedNode[] {
  return record?.removed.filter(({ id }) => !members.some((member) => member.id === id)) ?? [];
}

export function catchUpHint(name: string): string {
  return `Run "pg_replica token create" on another node, and "pg_replica setup --join TOKEN" on ${name}; in a container, see docs/setup/containers.md. It keeps its data.`;
}

export function credentialFindings(view: View): Finding[] {
  const { unfinished = [], leftOut = [] } = view.credentials ?? {};
  const isRunning = activeRotation(view) !== undefined;
  const holders = formerHolders(view);
  const findings = leftOut.map((name) =>
    warning("credentials", name, `node "${name}" was skipped by a rotation of the credentials`, catchUpHint(name)),
  );
  if (holders.length > 0) {
    const due = credentials.filter((credential) => holders.some((node) => withinReach(node).includes(credential)));
    const names = [...new Set(holders.map(({ name }) => `"${name}"`))];
    const who = names.length === 1 ? `node ${names[0]} still has` : `nodes ${names.join(", ")} still have`;
    const fix = isRunning
      ? 'A rotation is under way; see "pg_replica operation show".'
      : `Run "${rotateCommand(due)}". ${dismiss}`;
    findings.push(warning("credentials", "cluster", `removed ${who} ${describeCredentials(due)}`, fix));
  }
  if (unfinished.length > 0 && !isRunning) {
    const problem = `the rotation of ${describeCredentials(unfinished)} was not finished`;
    const fix =
      wasCanceledAtConfirmation(view) && unfinished.length === 1
        ? 'When the clients trust the new CA, run "pg_replica rotate --confirm".'
        : `Run "${rotateCommand(unfinished)}".`;
    findings.push(warning("credentials", "cluster", problem, `${fix} ${dismiss}`));
  }
  if (awaitsConfirmation(view)) {
    const fix = 'When they do, run "pg_replica rotate --confirm".';
    findings.push(warning("credentials", "cluster", "a rotation is waiting until the clients trust the new CA", fix));
  }
  return findings;
}
