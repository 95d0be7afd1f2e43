// Builds writer.c, a client that has libpq's own defaults.
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { pgConfig } from "../harness/installation.js";

const source = fileURLToPath(new URL("../../../test/clients/writer.c", import.meta.url));

/** @returns the program's path */
export function buildLibpqWriter(directory: string): string {
  const program = join(directory, "writer");
  const libdir = pgConfig("--libdir");
  const flags = ["-I", pgConfig("--includedir"), "-L", libdir, `-Wl,-rpath,${libdir}`, "-lpq"];
  execFileSync("cc", [source, "-o", program, ...flags]);
  return program;
}
