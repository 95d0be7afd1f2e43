/** The words for a member's role in `list` and on the status page. Programs read `role` and `state`. */

import type { MemberView } from "./node-view.js";

/** The role `stopped` covers every server that does not serve. A silent or fenced one may well be running. */
export function idleRoleTitle({ state }: Pick<MemberView, "state">): "Unknown" | "Fenced" | "Stopped" {
  if (state === "unreachable") return "Unknown";
  return state === "running" ? "Fenced" : "Stopped";
}
