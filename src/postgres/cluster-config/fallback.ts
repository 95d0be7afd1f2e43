/**
 * Returns to the last parameters that worked when the server does not start with new ones.
 *
 * `prepare` counts starts, and the agent resets the count once the server is up. Only the parameters that can prevent a start
 * are taken back: the last start may be months ago, and an archive_command from that time must not return with them.
 * Neither must a credential that has been revoked since.
 */
import { dirname, join } from "node:path";
import * as v from "valibot";
import { selectsCredentials, withCurrentCredentials } from "../../control/config/credentials.js";
import { readBytes, writeBytes } from "../config/files.js";
import { type Parameters, parameterFile, renderParameters } from "../config/render.js";
import { toRaw } from "../formats/config-file.js";

/**
 * Kept beside postgresql.conf, because finding the state directory requires a valid configuration. The prefix keeps it out
 * of base backups, since it has values that were removed.
 */
const startRecordName = "pgsql_tmp.pg_replica.state";

const parameters = v.record(v.string(), v.string());
const recordSchema = v.object({
  /** The installed parameters that can prevent a start. */
  wanted: parameters,
  /** The other installed parameters. */
  others: parameters,
  /** What `wanted` was at the last start that succeeded with it. */
  working: parameters,
  /** Starts since the server was last up. */
  starts: v.number(),
  /** The last run of the server that came up. */
  runId: v.string(),
  /** The `wanted` that this run had to give up. */
  failed: v.nullable(parameters),
});
type StartRecord = v.InferOutput<typeof recordSchema>;

/** One failure may be a crash or an interrupted start. If the fallback fails too, the new parameters are tried again. */
function usesFallback(starts: number): boolean {
  return starts > 0 && starts % 3 === 0;
}

function differingNames(a: Parameters, b: Parameters): string[] {
  return Object.keys({ ...a, ...b }).filter((name) => a[name] !== b[name] && !selectsCredentials(name));
}

export class StartFallback {
  readonly #configFile: string;
  readonly #path: string;

  constructor(configFile: string) {
    this.#configFile = configFile;
    this.#path = join(dirname(configFile), startRecordName);
  }

  /** Call this before the parameters are written. */
  async installing(all: Parameters, affectsStart: (name: string) => boolean, runId: string): Promise<void> {
    const pick = (from: Parameters, wanted: boolean) =>
      Object.fromEntries(Object.entries(from).filter(([name]) => affectsStart(name) === wanted));
    const { working = {}, failed = null } = (await this.#read()) ?? {};
    await this.#write({
      wanted: pick(all, true),
      others: pick(all, false),
      working: pick(working, true),
      starts: 0,
      runId,
      failed: failed && pick(failed, true),
    });
  }

  /** Writes the parameters for the coming start. @returns the names of those that were taken back */
  async starting(): Promise<string[]> {
    const record = await this.#read();
    const untried = record === null ? [] : differingNames(record.wanted, record.working);
    if (record === null || untried.length === 0) return [];
    const starts = record.starts + 1;
    await this.#write({ ...record, starts });
    const chosen = usesFallback(starts) ? withCurrentCredentials(record.working, record.wanted) : record.wanted;
    await writeBytes(parameterFile(this.#configFile), renderParameters({ ...record.others, ...chosen }));
    return usesFallback(starts) ? untried : [];
  }

  async started(runId: string): Promise<void> {
    const record = await this.#read();
    if (record === null || (record.runId === runId && record.starts === 0)) return;
    const result = usesFallback(record.starts) ? { failed: record.wanted } : { failed: null, working: record.wanted };
    await this.#write({ ...record, ...result, starts: 0, runId });
  }

  /** Becomes false when other parameters are installed, or when a later start succeeds. */
  async hasFallenBack(): Promise<boolean> {
    const record = await this.#read();
    if (record === null) return false;
    if (record.starts > 0) return usesFallback(record.starts);
    return record.failed !== null && differingNames(record.failed, record.wanted).length === 0;
  }

  /** A damaged record counts as missing, and the next installation replaces it. */
  async #read(): Promise<StartRecord | null> {
    const text = Buffer.from(await readBytes(this.#path), "latin1").toString();
    const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), recordSchema), text);
    return parsed.success ? parsed.output : null;
  }

  #write(record: StartRecord): Promise<void> {
    return writeBytes(this.#path, toRaw(`${JSON.stringify(record)}\n`));
  }
}
