/** Times in the messages about backups. */
import type { Millis } from "../../../raft/types.js";

/** To the second, in a form that `parseTarget` and PostgreSQL accept. */
export function formatTime(atMs: Millis): string {
  // biome-ignore lint/style/noRestrictedGlobals: this reads no clock
  return `${new Date(atMs).toISOString().slice(0, 19).replace("T", " ")}+00`;
}
