/** Runs the checks of one node's configuration and files, for both the agent and `config check`. */

import { join } from "node:path";
import { type HookCommands, mapHooks } from "../../control/config/hooks.js";
import { type CheckName, type Finding, skipped, warning } from "../../control/values/findings.js";
import type { Inspect } from "../access/types.js";
import { checkPastRepairs } from "../config/past-repairs.js";
import { type Installation, parseBytes, readStartSettings, type StartSettings } from "../config/start-settings.js";
import { readConfigTree } from "../config/tree.js";
import { memoryLimit } from "../os/memory.js";
import { runProgram } from "../os/system.js";
import { checkDebianFiles } from "./debian.js";
import { checkHooks } from "./hooks.js";
import { checkServerTls } from "./server-tls.js";
import { checkStaleIndexes } from "./stale-indexes.js";
import * as startup from "./startup.js";
import { checkConfigurationSyntax, checkExtensionSettings, checkHba, checkIdent, readAuthFile } from "./syntax.js";

export interface RunningServer {
  readonly inspect: Inspect;
  readonly versionNum: number;
  /** The hooks in effect, which may differ from those in the files until the next reload. */
  readonly hooks: () => HookCommands;
}

export interface LocalResult {
  readonly findings: readonly Finding[];
  readonly values: StartSettings["values"];
  readonly hbaText: string | null;
}

type Check = () => Promise<readonly Finding[]>;

export class LocalChecks {
  readonly #installation: Installation;
  readonly #server: RunningServer | null;
  readonly #parsed = new Map<string, { readonly input: string | null; readonly findings: readonly Finding[] }>();
  #libdir: string | null = null;

  constructor(installation: Installation, server: RunningServer | null) {
    this.#installation = installation;
    this.#server = server;
  }

  /**
   * Makes one file system request at a time, so that a stalled disk cannot exhaust the thread pool.
   * @param reparse if false, PostgreSQL is asked only about files that changed, so an idle node runs no query
   */
  async run(reparse: boolean): Promise<LocalResult> {
    const installation = this.#installation;
    const server = this.#server;
    const inspect = server?.inspect ?? null;
    const { settings, repairs } = await readConfiguration(installation);
    const { values, fingerprint } = settings;
    const hba = await readAuthFile("hba", installation, settings);
    const ident = await readAuthFile("ident", installation, settings);
    const hooks = server?.hooks() ?? mapHooks(({ setting }) => values.get(setting) ?? "");
    const parse = (key: string, input: string | null, check: Check) => () => this.#parse(key, input, reparse, check);
    const checks: ReadonlyArray<readonly [CheckName, Check]> = [
      ["configuration", parse("configuration", fingerprint, () => checkConfigurationSyntax(installation, settings))],
      ["restart", async () => [...startup.checkMembership(settings), ...startup.checkCombinations(values)]],
      ["restart", async () => startup.checkLibraries(installation, values, await this.#findLibdir())],
      ["restart", () => startup.checkPrograms(installation, values)],
      ["restart", () => startup.checkDataDirectory(installation, values)],
      ["restart", () => startup.checkLogDirectory(installation, values)],
      ["restart", () => startup.checkSocketDirectories(installation, values)],
      ["restart", () => startup.checkListenAddresses(values)],
      ["restart", () => startup.checkMemory(values)],
      ["restart", () => checkServerTls(installation, values)],
      ["memory", async () => checkMemoryLimit(values, memoryLimit())],
      ["debian", () => checkDebianFiles(installation)],
      ["indexes", () => checkStaleIndexes(installation.pgdata)],
      ["repair", async () => repairs],
      ["hooks", () => checkHooks(hooks, installation.pgdata)],
      [
        "configuration",
        parse("extensions", fingerprint, async () =>
          inspect === null ? [] : checkExtensionSettings(inspect, settings),
        ),
      ],
      ["hba", parse("hba", hba.text, () => checkHba(hba, inspect))],
      [
        "ident",
        parse("ident", ident.text, () => checkIdent(ident, (server?.versionNum ?? 0) >= 150000 ? inspect : null)),
      ],
    ];
    const findings: Finding[] = [];
    for (const [name, check] of checks)
      findings.push(...(await check().catch((error: unknown) => [skipped(name, error)])));
    return { findings, values, hbaText: hba.text };
  }

  /** If the check cannot run, an earlier result for the same input still holds. */
  async #parse(key: string, input: string | null, reparse: boolean, check: Check): Promise<readonly Finding[]> {
    const last = this.#parsed.get(key);
    const known = last?.input === input ? last.findings : null;
    if (known !== null && !reparse) return known;
    try {
      const findings = await check();
      this.#parsed.set(key, { input, findings });
      return findings;
    } catch (error) {
      if (known === null) throw error;
      return known;
    }
  }

  /** Some distributions ship the pg_config program only with the development files, so the server is asked first. */
  async #findLibdir(): Promise<string> {
    if (this.#libdir !== null) return this.#libdir;
    const rows = await this.#server
      ?.inspect<{ setting: string }>("SELECT setting FROM pg_catalog.pg_config() WHERE name = 'PKGLIBDIR'")
      .catch(() => []);
    const libdir =
      rows?.[0]?.setting ??
      (await runProgram(join(this.#installation.bindir, "pg_config"), ["--pkglibdir"])).stdout.trim();
    if (libdir === "") throw new Error("could not determine the library directory");
    this.#libdir = libdir;
    return libdir;
  }
}

/** Reads each file once. Its lines are not kept during the other checks, or they would reach the heap's old generation. */
async function readConfiguration(installation: Installation): Promise<{ settings: StartSettings; repairs: Finding[] }> {
  const tree = await readConfigTree([installation.configFile, join(installation.pgdata, "postgresql.auto.conf")]);
  const repairs = checkPastRepairs(tree);
  return { settings: await readStartSettings(installation, tree.texts), repairs };
}

const megabytes = (bytes: number) => `${Math.round(bytes / 2 ** 20)} MB`;

/**
 * A server whose shared_buffers exceed its memory limit starts, and is killed once they fill. A value for all nodes can do
 * this to the smallest.
 */
export function checkMemoryLimit(values: StartSettings["values"], limitBytes: number): Finding[] {
  const wanted = parseBytes(values.get("shared_buffers") ?? "128MB", 8192);
  if (!(wanted > 0.8 * limitBytes)) return [];
  const problem = `shared_buffers is ${megabytes(wanted)}, but this node may use only ${megabytes(limitBytes)} of memory`;
  const fix = 'Give the node more memory, or reduce shared_buffers on it with "pg_replica config set --node".';
  return [warning("memory", "shared_buffers", problem, fix)];
}
