/** Reads PgBouncer's configuration. */

/** As in PgBouncer, the last line for a setting applies. */
export function iniSetting(ini: string, name: string): string | undefined {
  return [...ini.matchAll(new RegExp(`^ *${name} *=(.*)`, "gm"))].at(-1)?.[1]?.trim();
}
