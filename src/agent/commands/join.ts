/** The `join` command, which `add` sends over SQL to a node that has no cluster yet. */
import * as v from "valibot";
import type { Invited } from "../membership/invitation.js";
import { earlyCommand } from "../requests/command.js";
import type { Args } from "../requests/context.js";
import { checkedByHandler, flag } from "../requests/schemas.js";

export interface Invitable {
  /** See `Invitation.answer`. */
  invite(args: Args): Promise<Invited>;
}

export const join = earlyCommand({
  args: v.object({ addresses: checkedByHandler<readonly string[]>(), dry_run: flag }),
  result: v.object({ node: v.string(), clusterId: v.nullable(v.string()), memberId: v.nullable(v.number()) }),
  permission: "operate",
  grantable: true,
  runsOn: "anyAgent",
  run: (agent: Invitable, args) => agent.invite(args),
});
