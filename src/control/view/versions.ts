/** The versions that `list` and the status page show. */
import type { MemberView } from "./node-view.js";

/** Such as "PostgreSQL 15.18". It names only the programs in which the members differ, so it is usually empty. */
export function differingVersions(member: MemberView, members: readonly MemberView[]): string {
  const describe = (program: string, key: "serverVersion" | "version") =>
    member[key] && members.some((other) => other[key] && other[key] !== member[key])
      ? [`${program} ${member[key]}`]
      : [];
  return [...describe("PostgreSQL", "serverVersion"), ...describe("pg_replica", "version")].join(", ");
}

/** The settings and updates that a restart would apply. */
export function pendingChanges({ pendingSettings, replacedPrograms = [] }: MemberView): string {
  return [...replacedPrograms.map((program) => `${program} update`), ...pendingSettings].join(", ");
}
