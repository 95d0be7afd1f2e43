// Reads the imports of a source tree and finds cycles among them. Imports of types count like any other.
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";

/**
 * Returns each TypeScript file below `root` with its text and its imports. An import's `path` is relative to `root`,
 * or null for a package or a module of Node.js.
 */
export function readTree(root) {
  const tree = new Map();
  for (const file of readdirSync(root, { recursive: true })) {
    if (!file.endsWith(".ts")) continue;
    const text = readFileSync(join(root, file), "utf8");
    const imports = [...text.matchAll(/(?:\bfrom\s+|\bimport\s*\(\s*|^import\s+)"([^"]+)"/gm)].map(([, target]) => ({
      target,
      path: target.startsWith(".") ? join(dirname(file), target).replace(/\.js$/, ".ts") : null,
    }));
    tree.set(file, { text, imports });
  }
  return tree;
}

/** Describes the import cycles of a tree whose root is the folder `name`. */
export function importCycles(name, tree) {
  const cycles = [];
  const visited = new Set();
  function visit(file, trail) {
    if (trail.includes(file)) {
      cycles.push(`import cycle in ${name}/: ${[...trail.slice(trail.indexOf(file)), file].join(" -> ")}`);
    }
    if (visited.has(file)) return;
    visited.add(file);
    for (const { path } of tree.get(file)?.imports ?? []) if (path !== null) visit(path, [...trail, file]);
  }
  for (const file of tree.keys()) visit(file, []);
  return cycles;
}
