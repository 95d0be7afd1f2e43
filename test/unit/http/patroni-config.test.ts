import assert from "node:assert/strict";
import { test } from "node:test";
import { publicDocument } from "../../../src/control/config/secrets.js";
import type { ConfigDocument } from "../../../src/control/state/config.js";
import { fromPatroni, toPatroni } from "../../../src/http/patroni-config.js";
import { primaryView } from "./fake-view.js";

test("Patroni's keys become parameters, and a repeated or echoed PUT changes nothing", () => {
  const view = primaryView();
  const body = { ttl: 20, loop_wait: 10, synchronous_mode: true, maximum_lag_on_failover: 5000 };
  const document = fromPatroni(body, false, view, {});
  assert.deepEqual(document.postgresql?.parameters, {
    "pg_replica.failover_timeout_ms": "20000",
    "pg_replica.maximum_lag_on_failover": "5kB",
    "pg_replica.synchronous": "quorum",
  });
  assert.deepEqual(fromPatroni(body, false, view, document), document);
  for (const current of [{}, document]) {
    const { pause: _pause, ...shown } = toPatroni(view, current);
    assert.deepEqual(fromPatroni(shown, false, view, current), current);
  }
  assert.deepEqual(
    fromPatroni({ ttl: null, synchronous_mode: null, maximum_lag_on_failover: null }, true, view, document),
    {},
  );
  assert.throws(() => fromPatroni({ ttl: "soon" }, true, view, {}), /ttl: invalid value/);
  assert.throws(() => fromPatroni({ postgresql: { use_slots: false } }, true, view, {}), /cannot be turned off/);
});

test("the body changes with the configuration even if the changed value is hidden", () => {
  const view = primaryView();
  const shown = (document: ConfigDocument, version: number) => toPatroni(view, publicDocument(document), version);
  const rules = (rule: string) => ({ postgresql: { pg_hba: [rule] } });
  assert.notDeepEqual(shown(rules("local all all peer"), 1), shown(rules("local all all trust"), 2));
  assert.deepEqual(shown({ name: "orders" }, 1), shown({ name: "orders" }, 3), "nothing is hidden");
  const { pg_replica } = shown(rules("local all all peer"), 1);
  assert.deepEqual(fromPatroni({ pg_replica }, true, view, {}), {});
});

test("a PUT that names no mode keeps it", () => {
  const current = { postgresql: { parameters: { "pg_replica.synchronous": "async" } } };
  assert.deepEqual(fromPatroni({}, false, primaryView(), current), current);
});

test("quorum mode is shown while it is not in force yet, so a client can leave it, and does not by sending back what it read", () => {
  const awaiting = primaryView({ synchronous: "async", awaitsQuorumMode: true });
  const inForce = primaryView({ synchronous: "quorum" });
  const { pause: _, ...shown } = toPatroni(awaiting, {});
  assert.deepEqual(fromPatroni(shown, false, inForce, {}), {});
  assert.deepEqual(fromPatroni({ synchronous_mode: false }, true, awaiting, {}), {
    postgresql: { parameters: { "pg_replica.synchronous": "async" } },
  });
});
