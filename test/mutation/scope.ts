// The critical files that are written in TypeScript, from the list in the manual.

import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const root = new URL("../../../", import.meta.url);
const lint: { criticalPage: string; parseCriticalFiles(page: string, root: string): Record<string, string[]> } =
  await import(new URL("scripts/lint/critical-files.mjs", root).href);

const areas = lint.parseCriticalFiles(readFileSync(new URL(lint.criticalPage, root), "utf8"), fileURLToPath(root));

export const guards: Readonly<Record<string, readonly string[]>> = Object.fromEntries(
  Object.entries(areas).map(([area, files]) => [area, files.filter((file) => file.endsWith(".ts"))]),
);

export const guardFiles: readonly string[] = Object.values(guards).flat();
