// Runs the chaos program as a user would.
import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const program = fileURLToPath(new URL("../../chaos/main.js", import.meta.url));

export async function chaos(...args: string[]): Promise<{ result: Record<string, unknown>; log: string }> {
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [program, ...args, "--json"]).catch(
    (error: { stdout: string; stderr: string }) => error,
  );
  if (stdout === "") throw new Error(`the chaos run printed no result:\n${stderr}`);
  return { result: JSON.parse(stdout.trim().split("\n").at(-1) ?? ""), log: stderr };
}
