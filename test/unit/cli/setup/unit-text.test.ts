import assert from "node:assert/strict";
import { test } from "node:test";
import { unitCommand, unitText } from "../../../../src/cli/setup/unit-text.js";

test("a unit repeats a directive for a list, and leaves out an undefined one", () => {
  const text = unitText({
    Unit: { PartOf: undefined, StartLimitIntervalSec: 0 },
    Service: { ExecStartPre: ["a", "b"] },
  });
  assert.equal(text, "[Unit]\nStartLimitIntervalSec=0\n\n[Service]\nExecStartPre=a\nExecStartPre=b\n");
});

test("systemd expands nothing in a command's words", () => {
  assert.equal(
    unitCommand(["/bin/a", '/my "%i" $HOME\\', ";", "a\nb"]),
    '/bin/a "/my \\"%%i\\" $$HOME\\\\" ";" "a\\nb"',
  );
});
