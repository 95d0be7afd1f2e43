import assert from "node:assert/strict";
import { test } from "node:test";
import { parseConninfo } from "../../../../src/postgres/client/conninfo.js";
import { upstreamDsn } from "../../../../src/postgres/standby-cluster/input.js";

const own = "host=self hostaddr=192.0.2.1 port=5433 user=replicator sslmode=verify-full";

test("a list of hosts in --upstream takes the node's own login and port", () => {
  assert.deepEqual(Object.fromEntries(parseConninfo(upstreamDsn("a, b:6000,[fd00::1]:7,[fd00::2]", own))), {
    host: "a,b,fd00::1,fd00::2",
    port: "5433,6000,7,5433",
    user: "replicator",
    sslmode: "verify-full",
  });
});

test("any other value of --upstream is left to the connection string's parser", () => {
  for (const text of ["host=a,b", "postgresql://a,b", "a,,b", ""]) assert.equal(upstreamDsn(text, own), text);
});
