/** Makes sure that no Patroni will promote, demote or restart a server. */
import { waitUntil } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { type ApiAccess, ask, requestPause } from "./api.js";

export interface KnownMember {
  readonly name: string;
  readonly url: string;
  readonly isPrimary: boolean;
}

/** A member reads the pause in its next cycle, which takes `loop_wait`. @throws CliError */
export async function pausePatroni(api: ApiAccess, members: readonly KnownMember[], timeoutMs: number): Promise<void> {
  if ((await ask(api, "/patroni")).pause !== true) await requestPause(api);
  const wait = await waitUntil(timeoutMs, 250, async () => (await whyNotPaused(api, members)) ?? true);
  if (wait.kind === "met") return;
  const hint = 'Run this command again, or give up the move with "patronictl resume".';
  throw new CliError("not-paused", `could not pause Patroni: ${wait.why}`, hint, exitCodes.failed);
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
