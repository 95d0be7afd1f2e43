/**
 * Corrects the paths in a clone's configuration. A path that exists only on the primary would prevent the server from
 * starting, and a copied data_directory would start the wrong server.
 */
import { existsSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { findMissingIncludes } from "../../postgres/config/missing-includes.js";
import { hasHbaLines, readSetting, writeNodeConfiguration } from "../../postgres/config/settings.js";
import { removeFileSync } from "../../storage/durable-file.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";

/** With ssl on, the server needs these files, and only the operator can provide them. */
const neededWithSsl = ["ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file", "ssl_dh_params_file"] as const;
type PathSettings = Readonly<
  Record<"data_directory" | "hba_file" | "ident_file", string> & {
    /** Empty if ssl is off. */
    readonly certificates: ReadonlyArray<{ readonly name: string; readonly file: string }>;
  }
>;

export interface OwnPaths {
  /** The corrected settings. */
  readonly changes: Readonly<Record<string, string>>;
  /** Settings whose files the operator must provide. */
  readonly missing: ReadonlyArray<{ readonly name: string; readonly file: string }>;
}

/** Keeps the path of an existing file, unless the file is in another server's data directory. */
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

/** Only the operator knows what belongs in an included file, so the directive is not dropped. @throws CliError */
export async function requireIncludes(pgdata: string): Promise<void> {
  const missing = await findMissingIncludes(pgdata);
  if (missing.length === 0) return;
  const list = missing.map(({ path, file, number }) => `"${path}" (file "${file}" line ${number})`).join(", ");
  throw new CliError(
    "bad-config",
    `the cloned configuration includes ${list}, which could not be found on this machine`,
    "Copy what is missing from the primary, or remove the include. Then repeat this command, which keeps the cloned data.",
  );
}

/** @returns the node's pg_hba.conf */
export async function useOwnPaths(pgdata: string, bindir: string, terminal: Terminal): Promise<string> {
  const settings = await readPaths(pgdata, bindir);
  const { changes, missing } = ownPaths(pgdata, settings, existsSync);
  writeNodeConfiguration(pgdata, changes);
  for (const [name, path] of Object.entries(changes)) {
    terminal.note(`${name} = ${path} (the cloned configuration had the primary's path)`);
  }
  // A file without a managed block is one that the primary did not use. It may be initdb's, which trusts local users.
  if (changes.hba_file !== undefined && !hasHbaLines(changes.hba_file)) removeFileSync(changes.hba_file);
  for (const { name, file } of missing) {
    terminal.note(`warning: the server cannot start until "${file}" exists (${name}, copied from the primary)`);
  }
  return resolve(pgdata, changes.hba_file ?? settings.hba_file);
}

/** Reading a setting costs a process, so the certificate paths are read only if ssl is on. */
async function readPaths(pgdata: string, bindir: string): Promise<PathSettings> {
  const value = (name: string) => readSetting({ pgdata, bindir, name });
  const [ssl, data_directory, hba_file, ident_file] = await Promise.all([
    value("ssl"),
    value("data_directory"),
    value("hba_file"),
    value("ident_file"),
  ]);
  const files = ssl === "on" ? neededWithSsl.map(async (name) => ({ name, file: await value(name) })) : [];
  return { data_directory, hba_file, ident_file, certificates: await Promise.all(files) };
}
