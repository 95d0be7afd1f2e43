// Chooses the test files that a change is likely to affect. Pure.
import { dirname, join } from "node:path";

/** The text of every TypeScript file, by its path from the top of the repository. */
export type Sources = ReadonlyMap<string, string>;

/** Folders and files of the product whose integration tests go by other names. */
const subjects = new Map([
  ["bootstrap", ["clone", "first-run"]],
  ["credentials", ["rotation"]],
  ["generation", ["restore", "major"]],
  ["http", ["surfaces", "routing"]],
  ["inspect", ["doctor", "surfaces"]],
  ["node", ["bad-input", "adopt"]],
  ["patroni", ["patroni-tools", "patroni-migration"]],
  ["retention", ["slots", "archive"]],
  ["pooler", ["pooler", "pgbouncer", "routing"]],
  ["upgrade", ["upgrade", "major"]],
  ["standby", ["sites"]],
  ["transport", ["security"]],
]);

const isProduct = (file: string) => /^(src|extension|packaging)\//.test(file);
const isUnit = (file: string) => file.startsWith("test/unit/");
/** Nearly every test depends on these, so the quick tier stands for all. */
const isFoundation = (file: string) =>
  /^(test\/harness\/|(Makefile|(package|package-lock|tsconfig)\.json)$)/.test(file);

/** @param changed may name deleted files */
export function affectedTests(
  changed: readonly string[],
  sources: Sources,
  isQuick: (test: string) => boolean,
): string[] {
  const tests = [...sources.keys()].filter((file) => file.endsWith(".test.ts")).sort();
  const integration = tests.filter((test) => !isUnit(test));
  const importers = findImporters(sources);

  const usersOf = (file: string, follows: (user: string) => boolean): string[] => {
    const naming = [...sources].filter(([path, text]) => path.startsWith("test/") && text.includes(file));
    const found = new Set(file.endsWith(".ts") ? [file] : naming.map(([path]) => path));
    for (const used of found) for (const user of importers.get(used) ?? []) if (follows(user)) found.add(user);
    return tests.filter((test) => found.has(test));
  };

  const testsOf = (file: string): string[] => {
    if (isFoundation(file)) return tests.filter(isQuick);
    const users = usersOf(file, () => true);
    if (file.endsWith(".test.ts")) return users;
    const manual = tests.filter((test) => test.startsWith("test/unit/docs/"));
    if (file.endsWith(".md")) return [...users, ...manual];
    // These programs are started rather than imported.
    const folder = /^test\/(chaos|lab|runner)\//.exec(file)?.[1];
    if (!isProduct(file)) return [...users, ...tests.filter((test) => test.split("/")[2] === folder)];
    // Integration tests run the installed product, so their imports show little of what they cover.
    const direct = usersOf(file, (user) => user.startsWith("test/integration/"));
    const onSubject = namedAfter(file, integration) ?? integration.filter(isQuick);
    return [...users.filter((test) => isUnit(test) && isQuick(test)), ...manual, ...direct, ...onSubject];
  };

  return [...new Set(changed.flatMap(testsOf))].sort();
}

/** Leaves out imports of types, which the compiler checks. */
function findImporters(sources: Sources): Map<string, string[]> {
  const importers = new Map<string, string[]>();
  for (const [file, text] of sources) {
    const code = text.replace(/^import type [^;]*;/gm, "");
    for (const [, target] of code.matchAll(/"(\.\.?\/[^"]+)\.js"/g)) {
      const path = join(dirname(file), `${target}.ts`);
      importers.set(path, [...(importers.get(path) ?? []), file]);
    }
  }
  return importers;
}

/** The tests whose folder or file is named after `file`, or after the innermost of its folders that has any. */
function namedAfter(file: string, tests: readonly string[]): string[] | undefined {
  const parts = (path: string) => path.replace(/(\.test)?\.\w+$/, "").split("/");
  const [own = [], ...folders] = parts(file.replace("src/agent/", ""))
    .reverse()
    .map((part) => subjects.get(part) ?? [part])
    .map((names) => tests.filter((test) => parts(test).some((part) => names.includes(part))));
  const found = [...own, ...(folders.find(({ length }) => length > 0) ?? [])];
  return found.length > 0 ? found : undefined;
}
