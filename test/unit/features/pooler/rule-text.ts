import type { HbaRule } from "../../../../src/control/config/hba.js";

/** Parses lines of pg_hba.conf whose fields are separated by one space. The method defaults to SCRAM. */
export function parseRules(lines: readonly string[]): HbaRule[] {
  return lines.map((text, at) => {
    const [type = "", databases = "", users = "", address = "", method = "scram-sha-256", ...options] = text.split(" ");
    return { line: at + 1, type, databases: databases.split(","), users: users.split(","), address, method, options };
  });
}
