// New connections to a server that is about to open as primary wait until it does.
// @postgres 15 16
import assert from "node:assert/strict";
import { after, afterEach, before, describe, it } from "node:test";
import pg from "pg";
import { applicationName } from "../../../src/postgres/access/session-settings.js";
import { serversIn, titleOf } from "../../../src/postgres/os/processes.js";
import { waitFor } from "../../harness/wait.js";
import { FakeAgentServer } from "./server.js";
import { Attempt, reconfigure } from "./standby.js";

const maxConnections = 100;
const reserved = 95;

describe("connections during a hold", () => {
  let server: FakeAgentServer;
  const clients: pg.Client[] = [];

  before(async () => {
    server = await FakeAgentServer.create({
      listen_addresses: "127.0.0.1",
      max_connections: String(maxConnections),
      superuser_reserved_connections: String(reserved),
      // Longer than any test waits: who comes in was let in.
      "pg_replica.connection_wait": "1min",
      authentication_timeout: "10min",
    });
    await server.start();
  });
  afterEach(async () => {
    await say("admit");
    await Promise.all(clients.splice(0).map((client) => client.end()));
  });
  after(() => server.destroy());

  /** The supervisor obeys in order, so that an answer to what follows tells that it has. */
  async function say(type: "hold" | "admit"): Promise<void> {
    await server.say({ type });
    await server.ask({ type: "stamp" });
  }

  function arrive(config: pg.ClientConfig = {}): { client: pg.Client; attempt: Attempt } {
    const client = new pg.Client({ host: "127.0.0.1", port: server.port, user: "postgres", ...config });
    client.on("error", () => undefined);
    clients.push(client);
    return { client, attempt: new Attempt(client.connect()) };
  }

  const waiting = () => serversIn(server.pgdata).filter((pid) => /waiting for the primary to open/.test(titleOf(pid)));
  const waitForAdmission = (attempt: Attempt) =>
    waitFor("the client to be admitted", () => attempt.outcome === "acknowledged");
  const readOnly = async (client: pg.Client) =>
    (await client.query("SHOW transaction_read_only")).rows[0].transaction_read_only;

  async function arriveAndWait(): Promise<ReturnType<typeof arrive>> {
    const before = waiting().length;
    const arrival = arrive();
    await waitFor("the client to be held", () => waiting().length > before);
    return arrival;
  }

  it("admits waiting clients to read-only sessions when the agent ends the hold", async () => {
    await say("hold");
    const { client, attempt } = await arriveAndWait();
    assert.equal(attempt.outcome, "waiting");
    await say("admit");
    await waitForAdmission(attempt);
    assert.equal(await readOnly(client), "on");
  });

  it("admits standbys, agents, rejoins and local clients, which the opening may depend on", async () => {
    await say("hold");
    const replication = { replication: "database" } as pg.ClientConfig;
    const own = [applicationName, "pg_replica prepare"].map((name) => ({ application_name: name }));
    for (const config of [replication, ...own, { host: server.directory }]) {
      await waitForAdmission(arrive(config).attempt);
    }
  });

  it("does not hold a client that uses a reserved connection", async () => {
    await waitFor(
      "earlier sessions to end",
      () => !serversIn(server.pgdata).some((pid) => /postgres postgres/.test(titleOf(pid))),
    );
    await say("hold");
    for (let count = 1; count < maxConnections - reserved; count++) await arriveAndWait();
    await waitForAdmission(arrive().attempt);
  });

  it("ends after connection_wait if the agent sends nothing more", async () => {
    await reconfigure(server, { "pg_replica.connection_wait": "50ms" });
    await server.message("config", ({ config }) => (config as { connectionWaitMs: number }).connectionWaitMs === 50);
    await say("hold");
    await waitForAdmission(arrive().attempt);
    const told = server.messages("config").length;
    await reconfigure(server, { "pg_replica.connection_wait": "1min" });
    await waitFor("the supervisor to reload", () => server.messages("config").length > told);
    // This one would wait for a minute, if only each connection's own wait had an end.
    await waitForAdmission(arrive().attempt);
  });

  it("admits a client before authentication_timeout expires", async () => {
    await reconfigure(server, { authentication_timeout: "2s" });
    await say("hold");
    await waitForAdmission(arrive().attempt);
    await reconfigure(server, { authentication_timeout: "10min" });
  });

  it("gives a client that connected during recovery a writable session, once the server opens", async () => {
    await say("hold");
    const { client, attempt } = await arriveAndWait();
    await server.promote();
    await server.ask({ type: "token", token: "1.1" });
    await server.renew("1.1", 60_000);
    await server.ask({ type: "open", token: "9.9" });
    assert.equal(waiting().length, 1, "an opening that is refused lets nobody in");
    await server.ask({ type: "open", token: "1.1" });
    await waitForAdmission(attempt);
    assert.equal(await readOnly(client), "off");
    await client.query("CREATE TABLE t ()");
    await waitForAdmission(arrive().attempt);
  });

  it("retains no old rows for a waiting client, which would delay replay and the promotion", async () => {
    await say("hold");
    await arriveAndWait();
    const later = Number(await server.value("SELECT txid_current()"));
    await server.value("VACUUM FREEZE pg_authid");
    assert.ok(Number(await server.value("SELECT relfrozenxid FROM pg_class WHERE relname = 'pg_authid'")) > later);
  });

  it("does not block a shutdown", async () => {
    await say("hold");
    const { attempt } = await arriveAndWait();
    await server.stop();
    await attempt.failed();
    await server.start();
    await waitFor("the next fake agent", () => server.messages("started").length === 2);
  });
});
