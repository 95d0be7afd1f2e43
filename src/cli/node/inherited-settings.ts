/** Keeps a new node's defaults from overriding what the operator configured on the primary. */
import { join } from "node:path";
import { withOwnLibrary, writeIncludedSettings } from "../../postgres/config/settings.js";
import { readStartSettings } from "../../postgres/config/start-settings.js";
import type { Terminal } from "../output/terminal.js";
import { type NodeFlags, nodeSettings } from "./node-options.js";

const inherited = ["shared_preload_libraries", "wal_level", "max_replication_slots", "wal_keep_size"];

/**
 * Returns the primary's values for the parameters that have a default and were not given with --set.
 * @param primarySettings the contents of the primary's pg_replica.conf, which a clone omits
 */
export async function inheritedSettings(
  flags: NodeFlags,
  bindir: string,
  primarySettings: ReadonlyMap<string, string>,
  terminal: Terminal,
): Promise<Record<string, string>> {
  const { pgdata } = flags;
  const configFile = join(pgdata, "postgresql.conf");
  const defaults = nodeSettings(flags, false);
  // With the primary's values back in this file, the cloned files have the same precedence as on the primary.
  const restored = [...primarySettings].filter(([name]) => inherited.includes(name));
  writeIncludedSettings(Object.fromEntries(restored), configFile);
  const { values } = await readStartSettings({ pgdata, bindir, configFile });
  const settings: Record<string, string> = {};
  for (const name of inherited) {
    const value = values.get(name);
    if (name in flags.set || value === undefined || value === defaults[name]) continue;
    settings[name] = name === "shared_preload_libraries" ? withOwnLibrary(value) : value;
    terminal.note(`${name} = ${settings[name]}, as on the primary`);
  }
  return settings;
}
