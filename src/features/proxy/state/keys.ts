/** The keys with which poolers take part in switchovers. The replicated state holds only their SHA-256 digests. */

import type { ControlState } from "../../../control/state/control-state.js";
import { type Applied, accept, type CommandOf, note, type Place } from "../../../control/state/outcome.js";

/** The name of a key in history and in `pg_replica proxy revoke`. */
export function poolerKeyId(digest: string): string {
  return digest.slice(0, 12);
}

/** The PostgreSQL role with which the key's poolers look up passwords. Names that begin with "pg_" are reserved. */
export function poolerRoleName(digest: string): string {
  return `pgreplica_pooler_${poolerKeyId(digest)}`;
}

export function setPoolerKey(state: ControlState, command: CommandOf<"poolerKey">, place: Place): Applied {
  const { digest, valid } = command;
  const { poolerKeys: before = [], ...rest } = state;
  if (before.includes(digest) === valid) return accept(state);
  const poolerKeys = valid ? [...before, digest] : before.filter((other) => other !== digest);
  const text = `Pooler key ${poolerKeyId(digest)} was ${valid ? "registered" : "revoked"}.`;
  return accept(note(poolerKeys.length === 0 ? rest : { ...rest, poolerKeys }, command, place, null, null, text));
}
