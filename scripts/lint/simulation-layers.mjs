// The order of the folders of simulation/. docs/contributing/simulator.md describes them.

/** A folder may import from those in earlier rows, but not from another in its own row. */
const rows = [
  ["engine"],
  ["world/disk"],
  ["world/machines"],
  ["world/conditions"],
  ["world/postgres"],
  ["world/agent"],
  ["world/cluster"],
  ["world/environment"],
  ["checks/promise"],
  ["faults/raft", "faults/cluster", "checks/raft", "checks/cluster"],
  ["stacks"],
  ["scenarios"],
  ["schedule"],
  ["runner"],
  ["zoo", "fuzz"],
  ["main.ts", "zoo.ts"],
];

const folderOf = (path) => rows.flat().find((folder) => path === folder || path.startsWith(`${folder}/`));
const rowOf = (folder) => rows.findIndex((row) => row.includes(folder));

/** Describes the files of the tree that have no place in the order, and the imports that go against it. */
export function simulationProblems(tree) {
  const problems = [];
  for (const [file, { imports }] of tree) {
    const folder = folderOf(file);
    if (folder === undefined) {
      problems.push(`simulation/${file}: its folder is not listed in scripts/lint/simulation-layers.mjs`);
      continue;
    }
    for (const { target, path } of imports) {
      if (path === null || path.startsWith("../")) continue;
      const reached = folderOf(path);
      if (reached === folder || (reached !== undefined && rowOf(reached) < rowOf(folder))) continue;
      problems.push(`simulation/${file}: ${folder} may not import from ${reached ?? path} ("${target}")`);
    }
  }
  return problems;
}

/** Describes the imports of the product in the checks of the promise. A check that uses a rule passes when that rule is wrong. */
export function promiseProblems(root, tree, prefixes) {
  return [...tree]
    .filter(([file]) => prefixes.some((prefix) => file.startsWith(prefix)))
    .flatMap(([file, { imports }]) =>
      imports
        .filter(({ path }) => path !== null && /^(\.\.\/)+src\//.test(path))
        .map(({ target }) => `${root}/${file}: a check of the promise may not import from src ("${target}")`),
    );
}
