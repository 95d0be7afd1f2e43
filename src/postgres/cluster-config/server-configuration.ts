/** Implements `ServerConfiguration` for a real server. */
import { setTimeout as sleep } from "node:timers/promises";
import { hideRuleSecrets, isSensitive } from "../../control/config/secrets.js";
import { normalizeRule } from "../../control/hba/syntax.js";
import type { NodeConfig } from "../../control/state/config.js";
import { restrictFile } from "../../storage/durable-file.js";
import { Queue } from "../../storage/queue.js";
import { roleOf } from "../access/session-settings.js";
import { changesOf, planFiles, writeBytes } from "../config/files.js";
import { restoreOwnLines } from "../config/own-lines.js";
import { blockOf } from "../config/render.js";
import { type Installation, readStartSettings } from "../config/start-settings.js";
import { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";
import { parseSettings } from "../formats/config-file.js";
import { StartFallback } from "./fallback.js";
import { digestOf, readProfile } from "./profile.js";
import type { ServerConfiguration } from "./types.js";
import { type ConfiguredServer, overriddenNames, validate } from "./validate.js";

/** A running server tolerates a value of these that its host cannot satisfy, but a starting server does not. */
const hostDependent =
  /^(ssl|lc_|log_(directory|filename|destination)$|dynamic_library_path$|max_stack_depth$)|timezone/;
const reloadTimeoutMs = 3000;
const reloadPollMs = 5;

export function createServerConfiguration(
  server: ConfiguredServer,
  postmaster: { reload(): Promise<boolean>; runId(): string },
): ServerConfiguration {
  const { installation, inspect } = server;
  const fallback = new StartFallback(installation.configFile);
  // Validations share their temporary files, and must not see half of an installation.
  const queue = new Queue();
  const namesWhere = async (condition: string) => {
    const rows = await inspect<{ name: string }>(`SELECT name FROM pg_settings WHERE ${condition}`);
    return rows.map(({ name }) => name.toLowerCase());
  };
  const loadTime = async () => (await inspect<{ time: string }>("SELECT pg_conf_load_time() AS time"))[0]?.time;
  return {
    hasFallenBack: () => fallback.hasFallenBack(),
    confirmStart: () => fallback.started(postmaster.runId()),
    validate: (config, membership, review) => queue.run(() => validate(server, config, membership, review)),
    isInstalled: async (config) => changesOf(await planFiles(installation, config)).length === 0,
    async installedAccess() {
      const files = await planFiles(installation, { parameters: {}, pg_hba: [], pg_ident: [] });
      const text = (file: keyof NodeConfig) => Buffer.from(files[file].before, "latin1").toString();
      const tls = [...parseSettings(text("parameters"))].filter(([name]) => name.startsWith("ssl"));
      const rules = (file: keyof NodeConfig) => blockOf(text(file)).rules.filter(normalizeRule);
      return { parameters: Object.fromEntries(tls), pg_hba: rules("pg_hba"), pg_ident: rules("pg_ident") };
    },
    install: (config) =>
      queue.run(async () => {
        const startOnly = await namesWhere("context = 'postmaster'");
        const affectsStart = (name: string) => startOnly.includes(name) || hostDependent.test(name);
        await fallback.installing(config.parameters, affectsStart, postmaster.runId());
        await writeFiles(installation, config);
      }),
    restoreOwnLines: (quietForMs, onRepair) =>
      queue.run(() => restoreOwnLines({ ...installation, quietForMs, onRepair })),
    async reload() {
      const before = await loadTime();
      if (!(await postmaster.reload())) throw new ServerError("SERVER_STATE", "the server is not running");
      // The postmaster finishes its own reload before it accepts another connection.
      for (const deadline = new Deadline(reloadTimeoutMs); (await loadTime()) === before; await sleep(reloadPollMs)) {
        if (deadline.passed)
          throw new ServerError("SERVER_DEADLINE", "the server did not accept the reload; see its log");
      }
    },
    effect: async ({ parameters }) => ({
      pendingRestart: await namesWhere("pending_restart"),
      overridden: overriddenNames(parameters, (await readStartSettings(installation)).values),
    }),
    async profile(overrides, self) {
      const profile = await readProfile(server, overrides, roleOf(self.dsn));
      return { profile, digest: digestOf(profile) };
    },
  };
}

/** For a node that has not started yet. No parameter has worked there, so a fallback takes all of them back. */
export async function installBeforeFirstStart(installation: Installation, config: NodeConfig): Promise<void> {
  if (Object.keys(config.parameters).length > 0) {
    await new StartFallback(installation.configFile).installing(config.parameters, () => true, "");
  }
  await writeFiles(installation, config);
}

async function writeFiles(installation: Installation, config: NodeConfig): Promise<void> {
  const files = await planFiles(installation, config);
  if (config.pg_hba.some((rule) => hideRuleSecrets(rule) !== rule)) restrictFile(files.pg_hba.path, 0o070);
  if (Object.entries(config.parameters).some(([name, value]) => isSensitive(name, value)))
    restrictFile(files.parameters.path, 0o070);
  for (const { path, before, after } of changesOf(files)) await writeBytes(path, after, before);
}
