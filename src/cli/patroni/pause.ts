/** Makes sure that no Patroni will promote, demote or restart a server. */
import { waitUntil } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { ask, patchConfig } from "./api.js";
import type { ApiAccess } from "./takeover.js";

export interface KnownMember {
  readonly name: string;
  readonly url: string;
  readonly isPrimary: boolean;
}

export const giveUpHint = 'To give up the move, see "Going back" in docs/setup/migration.md.';

/** A member reads the pause in its next cycle, which takes `loop_wait`. @throws CliError */
export async function pausePatroni(api: ApiAccess, members: readonly KnownMember[], timeoutMs: number): Promise<void> {
  if ((await ask(api, "/patroni")).pause !== true) await patchConfig(api, { pause: true });
  const wait = await waitUntil(timeoutMs, 250, async () => (await whyNotPaused(api, members)) ?? true);
  if (wait.kind === "met") return;
  const hint = `Run this command again. ${giveUpHint}`;
  throw new CliError("not-paused", `could not pause Patroni: ${wait.why}`, hint, exitCodes.failed);
}

/** A pre_promote script that always fails. The operator's own script follows as its arguments, so that it is not lost. */
const veto = "false pg_replica";

/** Keeps the remaining standbys from being promoted, also by `patronictl resume` or `failover`. @throws CliError */
export async function vetoPromotions(api: ApiAccess): Promise<void> {
  const script = (await ask(api, "/config")).postgresql?.pre_promote ?? "";
  if (!script.startsWith(veto)) await patchConfig(api, { postgresql: { pre_promote: `${veto} ${script}`.trim() } });
}

/** Returns the dynamic configuration as it was before `vetoPromotions`. @throws CliError */
export async function readDynamicConfig(api: ApiAccess): Promise<object> {
  const config = await ask(api, "/config");
  const { pre_promote: script, ...postgresql } = config.postgresql ?? {};
  const own = script?.startsWith(veto) ? script.slice(veto.length).trim() : script;
  return { ...config, postgresql: { ...postgresql, ...(own && { pre_promote: own }) } };
}

/** Patroni checks credentials only for a change. This one removes a key that does not exist. @throws CliError */
export async function requireWriteAccess(api: ApiAccess): Promise<void> {
  await patchConfig(api, { pg_replica: null });
}

/** Also objects to a member that has changed its role. A member that does not answer may have been promoted. */
export async function whyNotPaused(api: ApiAccess, members: readonly KnownMember[]): Promise<string | null> {
  for (const { name, url, isPrimary } of members) {
    const { pause, role = "" } = await ask(api, "/patroni", url);
    if (/^(primary|master)$/.test(role) !== isPrimary)
      return `member "${name}" is ${isPrimary ? "no longer" : "now"} the primary`;
    if (pause !== true) return `member "${name}" is not paused`;
  }
  return null;
}
