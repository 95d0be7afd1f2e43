import assert from "node:assert/strict";
import { test } from "node:test";
import { programOf } from "../../../src/postgres/checks/hooks.js";
import { checkIdent } from "../../../src/postgres/checks/syntax.js";
import { parseBytes, parseList } from "../../../src/postgres/config/start-settings.js";

test("a hook's program is found only when no shell expansion decides it", () => {
  assert.equal(programOf("TOKEN='a b' exec /opt/\"my hooks\"/v\\ ip --up"), "/opt/my hooks/v ip");
  assert.equal(programOf("true;"), "true");
  for (const command of ["", "$HOME/x", "~/x", "/opt/*/x", "PATH=/opt x", "f () { :; }; f", "(x)", "A=$(cat x) y"]) {
    assert.equal(programOf(command), null, command);
  }
});

test("sizes and lists are read in every spelling", () => {
  for (const text of ["16", "0x10", "020", "128kB", "128 kB", "0.125MB", "131072B"])
    assert.equal(parseBytes(text, 8192), 131072, text);
  assert.deepEqual(parseList(' a b , "c,""d" ,e'), ["a b", 'c,"d', "e"]);
});

test("incomplete user name maps are found without a server", async () => {
  const findings = await checkIdent({ path: "f", text: 'm \\\n a b\nm "a b" # c\n# x\n' }, null);
  assert.deepEqual(
    findings.map(({ problem }) => /line \d/.exec(problem)?.[0]),
    ["line 3"],
  );
});
