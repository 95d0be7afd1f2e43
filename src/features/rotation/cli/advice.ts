/** What `rotate` tells the operator, above all about the credentials that it cannot replace. */

import { credentialFiles as files, rotationFiles } from "../../../agent/adapters/provisioning/files.js";
import { printable } from "../../../cli/output/formats.js";
import { isStandbySlot } from "../../../control/state/standby.js";
import type { NodeView } from "../../../control/view/node-view.js";
import type { RotationStatus } from "../agent/commands.js";
import { catchUpHint } from "../state/findings.js";
import type { RotationPlan } from "../state/operation.js";

const bullets = (items: ReadonlyArray<string | false>) =>
  items.flatMap((item) => (item === false ? [] : [`  - ${printable(item)}`]));

export function describeClients(clients: RotationStatus["clients"]): string {
  const describeClient = ({ role, address, application }: (typeof clients)[number]) =>
    `${application === "" ? "a client" : `"${application}"`} at ${address} as ${role}`;
  return printable([...new Set(clients.map(describeClient))].join(", "));
}

const superuserStays =
  "The superuser keeps its password. If a removed machine has it, as a container has POSTGRES_PASSWORD, change it first: it can read the new credentials.";

export function describePlan({ steps, nodes, skipped, roles }: RotationPlan): string {
  return [
    `Nodes: ${nodes.map(({ name }) => name).join(", ")}`,
    ...(skipped.length > 0 ? [`Skipped, and cut off until they enroll again: ${skipped.join(", ")}`] : []),
    ...(roles.length > 0 ? [`Roles that get a new password: ${roles.join(", ")}`] : []),
    ...(roles.length === 1 ? [superuserStays] : []),
    ...steps.map(({ text }, at) => `${String(at + 1).padStart(3)}  ${text}`),
    "All join tokens will be revoked.",
  ]
    .map(printable)
    .join("\n");
}

/** A standby cluster is known by its slot, even while it is down. */
export function hasStandbyCluster(view: NodeView): boolean {
  const slots = [...(view.retention?.slots ?? []), ...view.members.flatMap(({ foreignSlots = [] }) => foreignSlots)];
  return slots.some(({ name }) => isStandbySlot(name));
}

/** Returns null if no standby cluster is affected. */
export function standbyClusterAdvice({ credentials }: RotationPlan, view: NodeView): string | null {
  if (credentials.every((credential) => credential === "secret") || !hasStandbyCluster(view)) return null;
  return 'A standby cluster that shares the credentials stops following until it has the new ones. After the rotation, run "pg_replica token create --uses N" here, and "pg_replica setup --follow TOKEN" on each of its N data nodes.';
}

export function describeWait(status: RotationStatus | null): string {
  const poolers = Object.values(status?.poolers ?? {}).flat();
  const clients = status?.clients ?? [];
  return [
    `${files.ca} now has both the old and the new CA. Before the nodes switch to the new one:`,
    ...bullets([
      "Copy that file to every client that verifies the server, as with sslmode=verify-full.",
      `Copy it to server-ca.crt of every proxy that has that file, and reload the proxy. Remember those that are down.${poolers.length > 0 ? ` Connected: ${poolers.join(", ")}.` : ""}`,
      `Give every client that has a certificate from the old CA one from ${rotationFiles.ca} and ${rotationFiles.caKey}.${clients.length > 0 ? ` Connected with the cluster's roles: ${describeClients(clients)}.` : ""}`,
    ]),
  ].join("\n");
}

export function whatRemains({ credentials, skipped, roles }: RotationPlan, status: RotationStatus | null): string {
  const keys = Object.entries(status?.poolers ?? {}).map(
    ([id, poolers]) => `${id} (${poolers.length === 0 ? "no proxy is connected" : `used by ${poolers.join(", ")}`})`,
  );
  return [
    "The rotation is complete. What is left to you:",
    ...bullets([
      ...skipped.map((name) => `Node ${name} was skipped. ${catchUpHint(name)}`),
      roles.length > 0 &&
        `Whatever else logs in as ${roles.join(" or ")} needs the new password from ${files.passwords}.`,
      credentials.includes("secret") && `Commands that use --host need the new ${files.secret}.`,
      credentials.includes("ca") &&
        `Copy ${files.ca} to the clients and proxies once more. Until then they also trust whoever has the old CA's key.`,
    ]),
    "If a removed machine may be in the wrong hands, it can also have these, which only you can replace:",
    ...bullets([
      `The password hashes of all other roles${roles.length === 1 ? ", including the superusers" : ""}, and passwords in subscriptions and user mappings.`,
      "The HTTP tokens and HTTP certificates, if you have set any.",
      "Secrets in the configuration and in hooks, and the keys of the archive or backup repository.",
      keys.length > 0 &&
        `The key and lookup role of a proxy that ran or was set up there. Run "pg_replica proxy revoke ID". Keys: ${keys.join(", ")}.`,
    ]),
  ].join("\n");
}
