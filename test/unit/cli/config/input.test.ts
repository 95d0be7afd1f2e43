import "../../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { Random } from "../../../../simulation/engine/random.js";
import { pathOf, setPatch, unsetPatch } from "../../../../src/cli/config/assignments.js";
import { parseConfigFile, toYaml } from "../../../../src/cli/config/yaml-file.js";
import { patchDocument } from "../../../../src/control/config/input.js";

test("the usual spellings of an assignment are equivalent", () => {
  for (const text of ["work_mem=8MB", "Work_Mem = '8MB'", "postgresql.parameters.work_mem=8MB"]) {
    assert.deepEqual(patchDocument({}, setPatch([text])), { postgresql: { parameters: { work_mem: "8MB" } } });
  }
  assert.deepEqual(pathOf("nodes.db.1.parameters.a.b"), pathOf("a.b", "db.1"));
  assert.throws(() => setPatch(["jit=on", "JIT=off"]), /more than once/);
  assert.throws(() => setPatch(["work_mem", "8MB"]), /NAME=VALUE/);
  assert.throws(() => unsetPatch([""]), /invalid name/);
});

test("a name with the prefix backup is a custom parameter unless the section has it", () => {
  assert.deepEqual(pathOf("backup.keep"), ["backup", "keep"]);
  assert.deepEqual(pathOf("backup.owner"), ["postgresql", "parameters", "backup.owner"]);
});

test("what show prints, apply reads back unchanged", () => {
  const random = new Random(1, 0);
  const pieces = [
    "0600",
    "0o7",
    "1e3",
    "on",
    "true",
    "null",
    "~",
    "'",
    '"',
    "\n",
    " ",
    "#",
    ": ",
    "*",
    "é",
    "\\",
    "<<",
  ];
  for (let round = 0; round < 300; round++) {
    const value = Array.from({ length: round % 4 }, () => random.pick(pieces)).join("");
    const document = { postgresql: { parameters: { "a.b": value } } };
    assert.deepEqual(parseConfigFile(toYaml(document), "f").document, document);
  }
});

test("numbers keep their spelling, and errors name the line", () => {
  const parse = (text: string) => parseConfigFile(text, "f").document;
  assert.equal(parse("postgresql: {parameters: {log_file_mode: 0600}}").postgresql?.parameters?.log_file_mode, "0600");
  assert.throws(() => parse("postgresql:\r\n  parameters:\r\n    Port: 1\r\n"), /f line 3: postgresql.parameters.port/);
  assert.throws(() => parse("name: a\nname: b\n"), /f line 2: invalid YAML/);
  assert.throws(() => parse("# nothing\n"), /is empty/);
});

test("a file that was damaged by pasting is rejected with the file and the line", () => {
  const text = "postgresql:\n  parameters:\n    work_mem: 8MB\n  pg_hba:\n    - host all all all md5\n";
  const parse = (changed: string) => parseConfigFile(changed, "f").document;
  for (const [changed, message] of [
    [`\`\`\`yaml\n${text}\`\`\`\n`, /^f line 1: invalid YAML/],
    [`${text}\`\`\``, /^f line 6: invalid YAML/],
    [text.replaceAll(" ", "\u00a0"), /^f line 3: invalid YAML/],
    [text.replace("    work", "  \u00a0 work"), /^f line 3: .*unrecognized key/],
    [text.replace(": 8MB", ":\u00a08MB"), /^f line 2: .*expected a mapping/],
    [text.replace(": 8MB", "\u202f: 8MB"), /^f line 3: .*invalid parameter name/],
    [text.replace("- ", "-\u00a0").replaceAll("\n", "\r"), /^f line 4: .*expected a list of rules/],
  ] as const)
    assert.throws(() => parse(changed), { message });
  assert.deepEqual(parse(text.replaceAll("\n", "\r")), parse(text));
});

test("a value may contain a non-breaking space or a fence", () => {
  const prefixOf = (value: string) =>
    parseConfigFile(`postgresql:\n  parameters:\n    log_line_prefix: ${value}\n`, "f").document.postgresql?.parameters
      ?.log_line_prefix;
  assert.equal(prefixOf("a\u00a0b"), "a\u00a0b");
  assert.equal(prefixOf('"\u00a0b"'), "\u00a0b");
  assert.equal(prefixOf(">-\n      ```\n      \u00a0b"), "``` \u00a0b");
});
