/**
 * Applies textual patches to the built JavaScript, so that the product needs no switches for mutants.
 *
 * All mutants share one copy of the simulator, because warming up the JIT compiler costs as much as a hundred schedules.
 * Each module of that copy can rebind its exports to those of a patched version. A value that another module captures
 * while it loads is not rebound, so a patch of it has no effect and its mutant survives. The command table captures every
 * command, so their handlers are replaced in place.
 */

import { createHash } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, posix } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

export interface Patch {
  /** Below the build directory, like `src/raft/log.js`. */
  readonly file: string;
  /** Text of the built file; white space stands for any white space. */
  readonly find: string;
  readonly replace: string;
}

export class PatchError extends Error {
  override readonly name = "PatchError";
}

type Simulator = typeof import("../schedule/simulate.js") & typeof import("../scenarios/index.js");

const entries = ["simulation/schedule/simulate.js", "simulation/scenarios/index.js"];
const buildDirectory = fileURLToPath(new URL("../../", import.meta.url));
const sources = new Map<string, string>();
let copyDirectory: string | undefined;

function readModule(file: string): void {
  if (sources.has(file)) return;
  const text = readFileSync(join(buildDirectory, file), "utf8").replace(/^\/\/# sourceMappingURL.*/m, "");
  sources.set(file, text);
  for (const [, target = ""] of text.matchAll(/\b(?:from|import|import\((?="\.\/running))\s*"(\.[^"]+\.js)"/g))
    readModule(posix.join(posix.dirname(file), target));
}
for (const entry of entries) readModule(entry);

function writeCopy(): string {
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-zoo-"));
  process.on("exit", () => rmSync(directory, { recursive: true, force: true }));
  writeFileSync(join(directory, "package.json"), '{"type":"module"}');
  symlinkSync(join(buildDirectory, "../node_modules"), join(directory, "node_modules"));
  for (const [file, text] of sources) {
    const names = text.match(/(?<=^export (?:const|class|function|async function) )\w+/gm) ?? [];
    const rebind = `export function rebind($exports) { ({ ${names} } = $exports); }`;
    mkdirSync(dirname(join(directory, file)), { recursive: true });
    writeFileSync(join(directory, file), text.replace(/^export const /gm, "export let ") + rebind);
  }
  return directory;
}

/** Calls `use` with the patches in effect. Calls must not overlap. */
export async function withPatches<T>(patches: readonly Patch[], use: (simulator: Simulator) => Promise<T>): Promise<T> {
  copyDirectory ??= writeCopy();
  const url = (file: string) => pathToFileURL(`${copyDirectory}/${file}`);
  const simulator: Simulator = Object.assign(
    {},
    ...(await Promise.all(entries.map((entry) => import(url(entry).href)))),
  );
  const undo: Array<() => void> = [];
  try {
    for (const [file, text] of patchedSources(patches)) {
      const patched = url(`${file}.${createHash("sha256").update(text).digest("hex")}.js`);
      if (!existsSync(patched)) writeFileSync(patched, text);
      const original = { ...(await import(url(file).href)) };
      const replacement = await import(patched.href);
      undo.push(() => original.rebind(original), ...replaceHandlers(original, replacement));
      original.rebind(replacement);
    }
    return await use(simulator);
  } finally {
    for (const restore of undo) restore();
  }
}

type Exports = Record<string, { run?: unknown } | null | undefined>;

/** Returns the functions that restore the handlers. */
function replaceHandlers(original: Exports, replacement: Exports): Array<() => void> {
  return Object.entries(original).flatMap(([name, command]) => {
    const run = command?.run;
    if (!command || typeof run !== "function") return [];
    command.run = replacement[name]?.run;
    return () => Object.assign(command, { run });
  });
}

/** Returns the new text of each patched file. @throws PatchError */
export function patchedSources(patches: readonly Patch[]): Map<string, string> {
  const patched = new Map<string, string>();
  for (const patch of patches) {
    const text = patched.get(patch.file) ?? sources.get(patch.file);
    if (text === undefined) throw new PatchError(`the simulator does not load ${patch.file}`);
    patched.set(patch.file, applyPatch(text, patch));
  }
  return patched;
}

/** @throws PatchError unless the text to find is there exactly once. */
export function applyPatch(text: string, { file, find, replace }: Patch): string {
  const pattern = find.trim().split(/\s+/).map(RegExp.escape).join("\\s+");
  const found = [...text.matchAll(new RegExp(pattern, "g"))].length;
  if (found !== 1) throw new PatchError(`"${find}" must occur once in ${file}, not ${found} times`);
  return text.replace(new RegExp(pattern), () => replace);
}
