import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { pgConfig } from "../../harness/installation.js";

/** Compiles late-writer.c where the server can read it. */
export function lateWriter(folder: string): string {
  const library = join(folder, "late-writer.so");
  const source = fileURLToPath(new URL("../../../../test/integration/extension/late-writer.c", import.meta.url));
  const headers = ["--includedir-server", "--includedir"].map((option) => `-I${pgConfig(option)}`);
  execFileSync("cc", ["-shared", "-fPIC", "-O1", "-Wall", "-Werror", ...headers, "-o", library, source]);
  return library;
}
