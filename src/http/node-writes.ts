/** What is asked of this node alone: Patroni's POST /restart, /reload and /reinitialize. */
import * as v from "valibot";
import type { NodeView } from "../control/types.js";
import { flagField, readBody } from "./body.js";
import { json, text } from "./responses.js";

export interface NodeWrite {
  readonly view: () => NodeView;
  readonly command: (name: string, args: Readonly<Record<string, unknown>>) => Promise<unknown>;
}

const restartSchema = v.strictObject({
  restart_pending: v.optional(v.boolean(), false),
  role: v.nullish(v.picklist(["leader", "primary", "master", "replica", "standby"])),
  postgres_version: v.nullish(v.pipe(v.string(), v.regex(/^\d+(\.\d+){1,2}$/, "a version as in 15.18"))),
  schedule: v.nullish(v.string()),
});
const emptySchema = v.strictObject({});
/** Patroni's options are accepted but have no effect: the copy always comes from the primary. */
const reinitializeSchema = v.strictObject({ force: flagField, from_leader: flagField, "from-leader": flagField });

/** 202: the agent that answers here ends with its server. */
export async function restart(request: Request, { view, command }: NodeWrite): Promise<Response> {
  const wish = await readBody(request, restartSchema);
  if (wish.schedule !== undefined && wish.schedule !== null) {
    return json(501, {
      error: "not-offered",
      message: "a restart can not be scheduled for later",
      hint: "Send the request without schedule when it is to happen.",
    });
  }
  const { self } = view();
  const unmet = unmetCondition(wish, self);
  if (unmet !== null) return text(503, `restart conditions are not satisfied: ${unmet}`);
  return text(202, String(await command("restart", { node: self.name })));
}

function unmetCondition(wish: v.InferOutput<typeof restartSchema>, self: NodeView["self"]): string | null {
  if (wish.restart_pending && !self.pendingRestart) return `${self.name} waits for no restart`;
  const isPrimary = self.role === "primary";
  const wantsPrimary = wish.role === "leader" || wish.role === "primary" || wish.role === "master";
  if (wish.role !== undefined && wish.role !== null && wantsPrimary !== isPrimary) {
    return `${self.name} is ${isPrimary ? "the primary" : "no primary"}`;
  }
  const { serverVersion } = self;
  if (wish.postgres_version && serverVersion !== null && !isOlder(serverVersion, wish.postgres_version)) {
    return `${self.name} runs ${serverVersion} already`;
  }
  return null;
}

function isOlder(running: string, wanted: string): boolean {
  const number = (version: string) => {
    const [major = 0, minor = 0] = version.split(".").map(Number);
    return major * 10_000 + minor;
  };
  return number(running) < number(wanted);
}

export async function reload(request: Request, { view, command }: NodeWrite): Promise<Response> {
  await readBody(request, emptySchema);
  return text(202, String(await command("reload", { node: view().self.name })));
}

export async function reinitialize(request: Request, { view, command }: NodeWrite): Promise<Response> {
  await readBody(request, reinitializeSchema);
  await command("reinit", { node: view().self.name });
  return text(200, "reinitialize started");
}
