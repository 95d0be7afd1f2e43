import assert from "node:assert/strict";
import { test } from "node:test";
import { findFailedNodes } from "../../../src/cli/admission.js";
import { freePorts } from "../../../src/cli/free-ports.js";

test("a node whose server does not answer from here is named, with why", async () => {
  const [port] = await freePorts(1);
  const failed = await findFailedNodes([
    { name: "b", dsn: `host=127.0.0.1 port=${port} user=postgres` },
    { name: "witness", dsn: "" },
  ]);
  assert.deepEqual(
    failed.map(({ name, isWrongPassword }) => [name, isWrongPassword]),
    [["b", false]],
  );
  assert.match(failed[0]?.why ?? "", /Connection refused/);
});
