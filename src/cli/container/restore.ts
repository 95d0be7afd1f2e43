/** PG_REPLICA_RESTORE: creates the cluster from a backup repository, as `setup --restore` does. */

import { Command } from "commander";
import { healthyPrimary } from "../../control/view/progress.js";
import { markDurably, removeFileDurably } from "../../storage/durable-file.js";
import { findAgent, readView } from "../client/agent-client.js";
import { retry } from "../client/retry.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError, describeError } from "../errors.js";
import { cliFeatures } from "../features.js";
import type { Terminal } from "../output/terminal.js";
import type { SetupFlags } from "../setup/flags.js";
import type { Plan } from "../setup/layout.js";
import { loadSetupRestore } from "../setup/restore.js";
import type { Container } from "./environment.js";
import { withAcceptedVersion } from "./versions.js";

/** While this exists, the entry point runs `container-restored` beside the server. */
const restoredMark = (pgdata: string) => `${pgdata}.restored`;

/** Checks the options and the repository, and says what will be restored. @throws CliError */
export async function planRestore(
  plan: Plan,
  { restore: words, allowOtherArchitecture }: Container,
  terminal: Terminal,
): Promise<{ plan: Plan; restore: object }> {
  const { restorer, restore } = await readRequest(plan, words, { allowOtherArchitecture });
  await restorer.requireUnusedTarget(restore, plan.pgdata);
  const accepted = await withAcceptedVersion(plan, (attempt) => restorer.previewRestore(attempt, restore, terminal));
  markDurably(restoredMark(plan.pgdata));
  return { plan: accepted, restore };
}

/** Call before the restored database accepts its first commit. */
export async function markTargetUsed(plan: Plan, words: readonly string[]): Promise<void> {
  if (words.length === 0) return;
  const { restorer, restore } = await readRequest(plan, words);
  await restorer.markTargetUsed(restore, plan.pgdata);
}

/** @param words PG_REPLICA_REPOSITORY @throws CliError */
export async function requireNoBackups({ pgdata }: Plan, words: readonly string[]): Promise<void> {
  if (words.length === 0) return;
  // The Helm chart passes all of its options for "backup setup".
  const lenient = new Command().allowUnknownOption().allowExcessArguments();
  await (await loadSetupRestore())?.requireNoBackups(parseOptions("PG_REPLICA_REPOSITORY", words, lenient), pgdata);
}

async function readRequest(plan: Plan, words: readonly string[], flags: Partial<SetupFlags> = {}) {
  const restorer = await loadSetupRestore();
  const restore = await restorer?.readRestoreRequest(
    { ...parseOptions("PG_REPLICA_RESTORE", words), ...flags },
    plan,
    false,
  );
  if (restorer === undefined || !restore) throw new CliError("bad-usage", "this build cannot restore backups");
  return { restorer, restore };
}

function parseOptions(variable: string, words: readonly string[], command = new Command()): SetupFlags {
  command.helpOption(false).exitOverride();
  command.configureOutput({ writeErr: () => undefined });
  for (const feature of cliFeatures.parts) feature.setupOptions?.(command);
  try {
    return command.parse(["--restore", ...words], { from: "user" }).opts<SetupFlags>();
  } catch (error) {
    const hint = 'Give the options of "setup --restore", such as "--repo /var/lib/pgbackrest".';
    const cause = describeError(error).replace(/^error: /, "");
    throw new CliError("bad-usage", `invalid ${variable}: ${cause}`, hint);
  }
}

/** The hidden command `container-restored`: gives the running cluster the old one's configuration and repository. */
export async function runContainerRestored(pgdata: string, terminal: Terminal): Promise<void> {
  const hasPrimary = async () => healthyPrimary(await readView(await findAgent({ pgdata }))) !== undefined;
  const apply = async () => {
    await waitUntil(Number.POSITIVE_INFINITY, 250, hasPrimary);
    await (await loadSetupRestore())?.applyRestoredConfig({ pgdata }, terminal);
    removeFileDurably(restoredMark(pgdata));
  };
  await retry(apply, {
    pauseMs: 5000,
    onRetry: (error) =>
      terminal.note(`warning: could not restore the cluster configuration: ${describeError(error)}; trying again`),
  });
}
