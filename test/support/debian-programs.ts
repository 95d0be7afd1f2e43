// The programs of Debian 13 that scripts/debian-programs.sh has unpacked.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const script = fileURLToPath(new URL("../../../scripts/debian-programs.sh", import.meta.url));
const directory = execFileSync(script, ["--where"], { encoding: "utf8" }).trim();

export function debianProgram(name: string): string {
  const path = join(directory, name);
  assert(existsSync(path), `${name} is missing; run scripts/debian-programs.sh ${name}`);
  return path;
}
