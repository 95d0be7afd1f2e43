/**
 * A copy's postgresql.conf names files of its primary by their paths. Where they are not on this machine the server would not
 * start, or, with data_directory, the primary's own would.
 */
import { existsSync, rmSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { changeSettingsFile } from "../../postgres/config/parser.js";
import { hasHbaLines, readSetting, writeNodeConfiguration } from "../../postgres/config/settings.js";
import type { Terminal } from "../output/terminal.js";

/** What is in these can not be made up, and the server does not start without them. */
const neededWithSsl = ["ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file", "ssl_dh_params_file"] as const;
type PathSettings = Readonly<
  Record<"data_directory" | "hba_file" | "ident_file", string> & {
    /** Empty: without `ssl`. */
    readonly certificates: ReadonlyArray<{ readonly name: string; readonly file: string }>;
  }
>;

export interface OwnPaths {
  /** What this node needs instead. */
  readonly changes: Readonly<Record<string, string>>;
  /** Settings whose files the operator has to bring. */
  readonly missing: ReadonlyArray<{ readonly name: string; readonly file: string }>;
}

/** A file that is there is the operator's, unless it lies in the data directory of another server. */
export function ownPaths(pgdata: string, settings: PathSettings, isThere: (path: string) => boolean): OwnPaths {
  const changes: Record<string, string> = {};
  if (resolve(pgdata, settings.data_directory) !== pgdata) changes.data_directory = pgdata;
  for (const name of ["hba_file", "ident_file"] as const) {
    const file = resolve(pgdata, settings[name]);
    const directory = dirname(file);
    if (directory === pgdata || (isThere(file) && !isThere(join(directory, "PG_VERSION")))) continue;
    changes[name] = join(pgdata, basename(file));
  }
  const missing = settings.certificates.filter(({ file }) => file !== "" && !isThere(resolve(pgdata, file)));
  return { changes, missing };
}

/** @returns the node's pg_hba.conf */
export async function useOwnPaths(pgdata: string, bindir: string, terminal: Terminal): Promise<string> {
  const settings = await readPaths(pgdata, bindir);
  const { changes, missing } = ownPaths(pgdata, settings, existsSync);
  writeNodeConfiguration(pgdata, changes);
  // Behind the line that includes ours they would win.
  changeSettingsFile(
    join(pgdata, "postgresql.conf"),
    Object.fromEntries(Object.keys(changes).map((name) => [name, null])),
  );
  for (const [name, path] of Object.entries(changes)) {
    terminal.note(`${name} = ${path}, instead of the primary's that the copied configuration names`);
  }
  // It was not what the primary let its clients in by, if we have no lines in it, and initdb's lets in anybody on this machine.
  if (changes.hba_file !== undefined && !hasHbaLines(changes.hba_file)) rmSync(changes.hba_file, { force: true });
  for (const { name, file } of missing) {
    terminal.note(`warning: the server does not start before ${file} is there (${name}, as on the primary)`);
  }
  return resolve(pgdata, changes.hba_file ?? settings.hba_file);
}

/** Each is asked for by a process of its own. */
async function readPaths(pgdata: string, bindir: string): Promise<PathSettings> {
  const value = (name: string) => readSetting({ pgdata, bindir, name });
  const certificates = [];
  if ((await value("ssl")) === "on") {
    for (const name of neededWithSsl) certificates.push({ name, file: await value(name) });
  }
  return {
    data_directory: await value("data_directory"),
    hba_file: await value("hba_file"),
    ident_file: await value("ident_file"),
    certificates,
  };
}
