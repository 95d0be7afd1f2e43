// Logical consumers across repeated failovers under load.
// @postgres 15
// @long

import assert from "node:assert/strict";
import { test } from "node:test";
import { measureChangeStreams } from "../../../bench/clients/change-streams.js";

test("in quorum mode, a subscriber and pg_recvlogical miss no acknowledged row over 10 failovers", async (context) => {
  const result = await measureChangeStreams({ failovers: 10, failoverTimeoutMs: 5000 });
  context.diagnostic(JSON.stringify(result));
  assert.deepEqual(result.subscriber, { missed: 0, phantoms: 0, duplicates: 0 });
  assert.deepEqual([result.recvlogical.missed, result.recvlogical.phantoms], [0, 0]);
});
