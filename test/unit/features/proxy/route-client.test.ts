import "../../../support/features.js";
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { freePort } from "../../../../src/cli/demo/free-ports.js";
import type { ControllerSettings } from "../../../../src/features/proxy/cli/directory/files.js";
import { findRoute, pollRoute, routePoller } from "../../../../src/features/proxy/cli/nodes/route-client.js";
import { type Route, routeExpiryMs } from "../../../../src/features/proxy/state/route.js";
import { createHttpServer } from "../../../../src/http/server.js";
import { primaryView } from "../../http/fake-view.js";

const route: Route = {
  revision: "1",
  token: { term: 1, index: 1 },
  applied: 1,
  fromHolder: true,
  status: "open",
  primary: null,
  servers: [],
  agents: ["http://127.0.0.1:1"],
};
const signs = 8;

test("a controller keeps its poll open while the agent gives signs of life, and gives up when they stop", async (t) => {
  const command = async (_: string, { name, sayUnchanged }: Record<string, unknown>) => {
    if (typeof sayUnchanged !== "function") return { ...route, revision: "without signs" };
    for (let count = 0; count < (name === "slow" ? signs : 1); count++) {
      sayUnchanged();
      await sleep(routeExpiryMs / (signs - 1));
    }
    return name === "slow" ? route : new Promise(() => {});
  };
  const port = await freePort();
  const writes = { isConfigured: () => false, token: async () => null, command };
  const server = createHttpServer({ host: "127.0.0.1", port, view: primaryView, writes, onRequestError: assert.fail });
  await server.start();
  t.after(() => server.stop());
  const poll = (name: string, onUnchanged?: () => void) =>
    pollRoute(
      `http://127.0.0.1:${port}`,
      { key: "key" } as ControllerSettings,
      { name, revision: "1", state: "serving" },
      onUnchanged,
    );

  let heard = 0;
  const [slow, old] = await Promise.all([
    poll("slow", () => heard++),
    poll("old"),
    assert.rejects(
      poll("stuck", () => {}),
      /the agent does not answer/,
    ),
  ]);
  assert.deepEqual([slow, heard, old.revision], [route, signs, "without signs"]);
});

async function listen(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Returns a function that polls until the controller asks to wait again, and counts the short polls. An open poll falls silent. */
async function silentAgent(t: TestContext, passesSigns: boolean): Promise<() => Promise<number>> {
  const poll = routePoller(
    await listen(t, async (request, response) => {
      const { canWait } = (await json(request)) as { canWait: boolean };
      if (!canWait) response.end(JSON.stringify(route));
      else if (passesSigns) response.writeProcessing();
    }),
    () => ({ key: "key" }) as ControllerSettings,
  );
  const next = () => poll({ name: "p", revision: "1", state: "serving" }, () => {});
  return async () => {
    let count = 0;
    await assert.rejects(async () => {
      for (; count < 1000; count++) await next();
    }, /the agent does not answer/);
    return count;
  };
}

test("short polls end soon after a stall, and last ever longer behind an intermediary that drops signs of life", async (t) => {
  const shortPolls = async (passesSigns: boolean) => {
    const count = await silentAgent(t, passesSigns);
    return [await count(), await count(), await count()];
  };
  const [afterStalls, behindIntermediary] = await Promise.all([shortPolls(true), shortPolls(false)]);
  assert.deepEqual(afterStalls, [0, 10, 10]);
  assert.deepEqual(behindIntermediary, [0, 10, 100]);
});

test("only an agent that rejects the key or speaks another protocol counts as a refusal", async (t) => {
  const withStatus = (status: number) => listen(t, (_, response) => response.writeHead(status).end("{}"));
  const find = (...agents: string[]) => findRoute({ port: 6432, key: "key", agents });
  const unanswered = [`http://127.0.0.1:${await freePort()}`, await listen(t, () => {}), await withStatus(503)];
  await assert.rejects(find(...unanswered), { isRefused: false, message: /ECONNREFUSED.*\n.*does not answer\n.*503/ });
  await assert.rejects(find(await withStatus(503), await withStatus(401)), { isRefused: true });
  await assert.rejects(find((await withStatus(200)).replace("http", "https")), { isRefused: true });
});
