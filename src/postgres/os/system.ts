/** Asynchronous file and process primitives for the readiness checks. */
import { execFile } from "node:child_process";
import { constants } from "node:fs";
import { access, stat } from "node:fs/promises";
import { resolve } from "node:path";
import { errorCode } from "../../storage/errors.js";

const programTimeoutMs = 5000;
const modes = {
  readable: constants.R_OK,
  writable: constants.W_OK,
  executable: constants.X_OK,
};
export type Access = keyof typeof modes;

/** Returns why the path cannot be used, as in "does not exist", or null if it can. */
export async function pathProblem(
  path: string,
  wanted: Access,
  kind: "file" | "directory" = "file",
): Promise<string | null> {
  try {
    const status = await stat(path);
    if (!(kind === "file" ? status.isFile() : status.isDirectory())) return `is not a ${kind}`;
    await access(path, modes[wanted]);
    return null;
  } catch (error) {
    return errorCode(error) === "ENOENT" ? "does not exist" : `is not ${wanted} by the server's user`;
  }
}

export async function isAnyUsable(paths: readonly string[], wanted: Access): Promise<boolean> {
  for (const path of paths) if ((await pathProblem(path, wanted)) === null) return true;
  return false;
}

/** Like `pathProblem`, but a name without a slash is searched for in `searchPath`. */
export async function programProblem(name: string, cwd: string, searchPath: string): Promise<string | null> {
  if (name.includes("/")) return pathProblem(resolve(cwd, name), "executable");
  const paths = searchPath.split(":").map((directory) => resolve(cwd, directory, name));
  return (await isAnyUsable(paths, "executable")) ? null : "was not found in PATH";
}

/** @throws if the program could not be started or did not exit by itself */
export function runProgram(
  program: string,
  args: readonly string[],
): Promise<{ ok: boolean; stdout: string; stderr: string }> {
  // A process whose working directory is the data directory could be mistaken for an orphaned backend.
  const options = {
    cwd: "/",
    env: { ...process.env, LC_ALL: "C" },
    timeout: programTimeoutMs,
    killSignal: "SIGKILL",
  } as const;
  return new Promise((done, fail) => {
    execFile(program, args, options, (error, stdout, stderr) => {
      if (error === null || typeof error.code === "number") done({ ok: error === null, stdout, stderr });
      else fail(new Error(`could not run "${program}": ${error.killed ? "timed out" : (error.code ?? error.signal)}`));
    });
  });
}
