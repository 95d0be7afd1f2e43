// The synchronous form of `runTool`.
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { account, bindir } from "../../harness/installation.js";

export function run(program: string, args: readonly string[]): string {
  return execFileSync(join(bindir, program), args, { ...account, cwd: "/", encoding: "utf8", stdio: "pipe" });
}
