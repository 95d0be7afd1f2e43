// Reads the list of critical files from the manual, and checks that no other file has their powers.
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";

export const criticalPage = "docs/internals/architecture.md";

/** Returns the files of each part of the list, by its heading. A file belongs to the first row that names it. */
export function parseCriticalFiles(page, root) {
  const list = page.split(/^## /m).find((section) => section.startsWith("Critical files\n"));
  const rows = list.split(/^### /m).flatMap((section) => {
    const area = section.slice(0, section.indexOf("\n")).toLowerCase();
    return [...section.matchAll(/^\|[^|]*\| `([\w/-]+)` \| (.*) \|$/gm)].flatMap(([, folder, names]) =>
      names.split(", ").map((name) => ({ area, folder, name: name.replaceAll("`", "") })),
    );
  });
  const pathOf = ({ folder, name }) => `${folder}/${name}${name.includes(".") ? "" : ".ts"}`;
  const named = new Set(rows.map(pathOf));
  const othersIn = (folder) =>
    readdirSync(join(root, folder))
      .filter((name) => /\.(ts|c)$/.test(name))
      .map((name) => `${folder}/${name}`)
      .filter((path) => !named.has(path));
  const areas = {};
  for (const row of rows) {
    areas[row.area] ??= [];
    areas[row.area].push(...(row.name === "*" ? othersIn(row.folder) : [pathOf(row)]));
  }
  return areas;
}

const roleEntries =
  "begin|amendRecruit|promote|grant|marked|opened|release|handover|permitRestart|claimRestart|beginSetChange|settleSetChange|" +
  "standbyLeader|promoteCluster|demoteCluster|stopCluster|leaseEnded|commitGeneration";

/** What only a listed file may do. */
const powers = [
  ["proposes an entry that moves the primary role", new RegExp(`(?<!readonly )\\btype: "(?:${roleEntries})"`)],
  ["changes the lease or ends recovery", /\blink\.(?:token|renew|open)\(|\b(?:server|access)\.promote\(/],
  ["deletes a user's data", /\b(?:remove|empty|delete|removal|discard)\w*\([^;]*, "(?:asked|replicated|limit)"[,)]/],
];

/** `shellCommand` only formats advice for the operator. */
const recursiveRemoval =
  /\b(?:rm|rmSync|rmdir|rmdirSync)\([^;]*\brecursive\b|(?<!shellCommand\(\[)"rm", "-\w*[rR]|\brm -\w*[rR]/;

/** @param tree the result of `readTree` for src */
export function criticalProblems(tree, files, root) {
  const problems = files.flatMap((file, index) => {
    if (!existsSync(join(root, file))) return `${criticalPage}: ${file} does not exist`;
    return files.indexOf(file) === index ? [] : `${criticalPage}: ${file} is listed twice`;
  });
  for (const [file, { text }] of tree) {
    const code = text.replace(/^\s*(?:\/\/|\/?\*).*$/gm, "");
    if (file !== "storage/deletion.ts" && recursiveRemoval.test(code))
      problems.push(`src/${file}: removes a directory recursively; use src/storage/deletion.ts`);
    if (files.includes(`src/${file}`)) continue;
    for (const [what, pattern] of powers)
      if (pattern.test(code)) problems.push(`src/${file}: ${what}, but is not listed in ${criticalPage}`);
  }
  return problems;
}
