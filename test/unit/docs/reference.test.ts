// Checks the reference pages and the manual's examples against the code.
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { knownPaths } from "../../../src/http/reads.js";
import { writeMethods } from "../../../src/http/writes.js";
import { currentSql } from "../../support/extension-sql.js";
import { leafCommands } from "./commands.js";

const read = (path: string) => readFileSync(path, "utf8");
const captures = (text: string, pattern: RegExp) => [...text.matchAll(pattern)].map(([, found = ""]) => found);
const flagsIn = (text: string) => captures(text, /[` ](--[a-z-]+)/g);
const sorted = (names: Iterable<string>) => [...new Set(names)].sort();

const commands = new Map(leafCommands().map(([name, { options }]) => [name, options.map(({ long }) => long)]));

test("examples use only options that their command accepts", () => {
  const pages = readdirSync("docs", { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".md"));
  const text = pages
    .map((name) => read(`docs/${name}`))
    .join("\n")
    .replaceAll("\\\n", "");
  for (const [name, flags] of commands) {
    for (const rest of captures(text, new RegExp(`pg_replica ${name}( [^\`\n]*)`, "g"))) {
      for (const flag of flagsIn(rest.replaceAll(/'[^']*'/g, "")))
        assert(flag === "--help" || flags.includes(flag), `${name} has no ${flag}`);
    }
  }
});

test("the SQL reference lists exactly the public objects, with their arguments and columns", () => {
  const script = currentSql();
  const rows = new Map(
    [...read("docs/reference/sql.md").matchAll(/^\| `(\w+).*$/gm)].map(([row, name = ""]) => [name, row]),
  );
  const internal = captures(script, /ON FUNCTION pg_replica\.(\w+)\(\) IS\s+'internal/g);
  const objects = [
    ...script.matchAll(
      /^CREATE (?:OR REPLACE )?(?:FUNCTION|PROCEDURE|VIEW) pg_replica\.([a-z]\w*)(.*?)\s(?:AS|LANGUAGE)\s/gms,
    ),
  ].filter(([, name = ""]) => !internal.includes(name));
  for (const [, name = "", signature = ""] of objects) {
    for (const field of captures(signature, /[(,]\s*(?:OUT )?"?(\w+)/g))
      assert.match(rows.get(name) ?? "", new RegExp(`\\b${field}[\`,)]`), name);
  }
  assert.deepEqual(sorted(rows.keys()), sorted(objects.map(([, name = ""]) => name)));
});

test("the HTTP reference lists exactly the routes", () => {
  const writes = [...writeMethods()].flatMap(([path, methods]) =>
    methods.split(", ").map((method) => `${method} ${path}`),
  );
  const listed = captures(read("docs/reference/http.md"), /`((?:[A-Z]+ )?\/[\w/-]*)`/g);
  assert.deepEqual(sorted(listed), sorted([...knownPaths, "/ui", "/events", ...writes]));
});

test("the architecture page and the code tour name files that exist", () => {
  const text = read("docs/internals/architecture.md") + read("docs/internals/code-tour.md");
  for (const path of captures(text, /`((?:src|extension)\/[^`]+)`/g)) assert(existsSync(path), path);
  for (const [, parent, rows = ""] of text.matchAll(/^\| In `(.*)` .*\n((?:\|.*\n)+)/gm)) {
    const folders = captures(captures(rows, /^\|([^|]*)/gm).join(), /`(.*?)`/g);
    for (const folder of folders) assert(existsSync(`${parent}/${folder}`), `${parent}/${folder}`);
  }
});

test("the architecture page shows the import rules that the linter enforces", () => {
  const rules = [...read("scripts/lint/layers.mjs").matchAll(/(\w+): \{\s+folders: \[(.*?)\]/g)];
  const [section = ""] = captures(read("docs/internals/architecture.md"), /^## Layers$(.*?)^## /gms);
  const rows = [...section.matchAll(/^\| `(\w+)` \|.*\|(.*)\|$/gm)];
  const layer = ([, name, imports = ""]: RegExpMatchArray) => [name, captures(imports, /(\w+)/g)];
  assert.deepEqual(rows.map(layer), rules.map(layer));
});
