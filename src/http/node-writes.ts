/** Patroni's POST /reload and /reinitialize, which apply to the node that receives them. */

import * as v from "valibot";
import type { NodeView } from "../control/view/node-view.js";
import { flagField, readBody } from "./body.js";
import type { RunCommand } from "./commands.js";
import { type HttpRequest, type Reply, text } from "./responses.js";

export interface NodeWrite {
  readonly view: () => NodeView;
  readonly command: RunCommand;
}

const emptySchema = v.strictObject({});
/** Patroni's `force` interrupts a long-running action of its own, which has no counterpart here. */
const reinitializeSchema = v.strictObject({ force: flagField, from_leader: flagField, "from-leader": flagField });

export async function reload(request: HttpRequest, { view, command }: NodeWrite): Promise<Reply> {
  await readBody(request, emptySchema);
  return text(202, String(await command("reload", { node: view().self.name })));
}

export async function reinitialize(request: HttpRequest, { view, command }: NodeWrite): Promise<Reply> {
  const body = await readBody(request, reinitializeSchema);
  const source = body.from_leader || body["from-leader"] ? { source: "primary" } : {};
  await command("reinit", { node: view().self.name, ...source });
  return text(200, "reinitialize started");
}
