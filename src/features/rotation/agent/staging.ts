/** Makes new credentials on the node that the plan names as their source, and stages them on every node. */

import type { ControlState } from "../../../control/state/control-state.js";
import type { Member } from "../../../control/state/member.js";
import type { Credential } from "../state/names.js";
import type { ActiveRotation } from "../state/rotation.js";
import type { CredentialStore, StagedCredentials } from "./store.js";

export function isStagedFor({ id }: ActiveRotation, { clusterId }: ControlState, part: StagedCredentials[Credential]) {
  return part?.operation === id && part.clusterId === clusterId;
}

export async function generate(
  store: CredentialStore,
  state: ControlState,
  { id, plan }: ActiveRotation,
  credential: Credential,
): Promise<StagedCredentials> {
  const origin = { clusterId: state.clusterId, operation: id };
  if (credential === "secret") return { secret: { ...origin, value: store.randomHex(32) } };
  if (credential === "password") {
    const roles = Object.fromEntries(plan.roles.map((role) => [role, [store.randomHex(24)]]));
    return { password: { ...origin, roles } };
  }
  const { ca } = await store.readStaged();
  return { ca: { ...(ca !== undefined && isReusable(ca, state) ? ca : await store.createAuthority()), ...origin } };
}

/** Clients may already have the CA of an unfinished rotation. It is kept unless a removed machine could have its key. */
function isReusable(ca: NonNullable<StagedCredentials["ca"]>, { clusterId, credentials }: ControlState): boolean {
  return ca.clusterId === clusterId && ca.operation >= (credentials?.freshFrom ?? 0);
}

/** The part of the source's staged credentials that a member of this kind gets. */
export function shareOf({ secret, password, ca }: StagedCredentials, credential: Credential, kind: Member["kind"]) {
  const isData = kind === "data";
  const parts: Record<Credential, StagedCredentials> = {
    secret: { secret },
    password: isData ? { password } : {},
    ca: { ca: ca && { ...ca, key: isData ? ca.key : null } },
  };
  return parts[credential];
}

/** A password of an unfinished rotation may be the one in force, so none is forgotten. */
export async function stage(store: CredentialStore, part: StagedCredentials): Promise<void> {
  const before = await store.readStaged();
  if (part.password === undefined) return store.writeStaged({ ...before, ...part });
  const inFile = await store.readPasswords();
  const roles = { ...before.password?.roles };
  for (const [role, passwords] of Object.entries(part.password.roles)) {
    const known = [...passwords, ...(roles[role] ?? []), inFile.get(role)];
    roles[role] = [...new Set(known.filter((password) => password !== undefined))];
  }
  await store.writeStaged({ ...before, password: { ...part.password, roles } });
}
