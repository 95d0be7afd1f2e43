/** New connections to a server that is about to open as primary wait for that. */
import assert from "node:assert/strict";
import { after, afterEach, before, describe, it } from "node:test";
import pg from "pg";
import { applicationName } from "../../../src/postgres/access/session-settings.js";
import { serversIn, titleOf } from "../../../src/postgres/prepare/processes.js";
import { Server, until } from "./server.js";
import { Attempt, reconfigure } from "./standby.js";

const maxConnections = 100;
const reserved = 95;

describe("connections during a hold", () => {
  let server: Server;
  const clients: pg.Client[] = [];

  before(async () => {
    server = await Server.create({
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

  const waiting = () => serversIn(server.data).filter((pid) => /waiting for the primary to open/.test(titleOf(pid)));
  const untilIn = (attempt: Attempt) => until("the client is let in", () => attempt.outcome === "acknowledged");
  const readOnly = async (client: pg.Client) =>
    (await client.query("SHOW transaction_read_only")).rows[0].transaction_read_only;

  async function arriveAndWait(): Promise<ReturnType<typeof arrive>> {
    const before = waiting().length;
    const arrival = arrive();
    await until("the client waits", () => waiting().length > before);
    return arrival;
  }

  it("admits waiting clients to read-only sessions when the agent ends the hold", async () => {
    await say("hold");
    const { client, attempt } = await arriveAndWait();
    assert.equal(attempt.outcome, "waiting");
    await say("admit");
    await untilIn(attempt);
    assert.equal(await readOnly(client), "on");
  });

  it("does not keep out what the opening may wait for: standbys, agents, rejoins, and programs on this host", async () => {
    await say("hold");
    const replication = { replication: "database" } as pg.ClientConfig;
    const own = [applicationName, "pg_replica prepare"].map((name) => ({ application_name: name }));
    for (const config of [replication, ...own, { host: server.folder }]) {
      await untilIn(arrive(config).attempt);
    }
  });

  it("holds no client on a reserved connection", async () => {
    await until(
      "earlier sessions have ended",
      () => !serversIn(server.data).some((pid) => /postgres postgres/.test(titleOf(pid))),
    );
    await say("hold");
    for (let count = 1; count < maxConnections - reserved; count++) await arriveAndWait();
    await untilIn(arrive().attempt);
  });

  it("ends by itself, should the agent say no more", async () => {
    await reconfigure(server, { "pg_replica.connection_wait": "50ms" });
    await server.message("config", ({ config }) => (config as { connectionWaitMs: number }).connectionWaitMs === 50);
    await say("hold");
    await untilIn(arrive().attempt);
    const told = server.messages("config").length;
    await reconfigure(server, { "pg_replica.connection_wait": "1min" });
    await until("the supervisor has read it", () => server.messages("config").length > told);
    // This one would wait for a minute, if only each connection's own wait had an end.
    await untilIn(arrive().attempt);
  });

  it("holds no client until authentication_timeout closes the connection", async () => {
    await reconfigure(server, { authentication_timeout: "2s" });
    await say("hold");
    await untilIn(arrive().attempt);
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
    await untilIn(attempt);
    assert.equal(await readOnly(client), "off");
    await client.query("CREATE TABLE t ()");
    await untilIn(arrive().attempt);
  });

  it("retains no old rows for a waiting client, which would delay replay and the promotion", async () => {
    await say("hold");
    await arriveAndWait();
    const later = Number(await server.value("SELECT txid_current()"));
    await server.value("VACUUM FREEZE pg_authid");
    assert.ok(Number(await server.value("SELECT relfrozenxid FROM pg_class WHERE relname = 'pg_authid'")) > later);
  });

  it("does not keep the server from stopping", async () => {
    await say("hold");
    const { attempt } = await arriveAndWait();
    await server.stop();
    await attempt.failed();
    await server.start();
    await until("the next fake agent", () => server.messages("started").length === 2);
  });
});
