// WAL senders after the postmaster's death, and on a new primary that lacks their slots.
import { after, before, describe, it } from "node:test";
import { formatToken } from "../../../src/control/values/token.js";
import { serversIn, titleOf } from "../../../src/postgres/os/processes.js";
import { memberName, memberSlotName } from "../../../src/postgres/replication/slots.js";
import { processIsAlive } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { FakeAgentServer } from "./server.js";
import { Attempt, freeze, reconfigure } from "./standby.js";

async function pidOf(server: FakeAgentServer, name: string): Promise<number> {
  return (await server.value(`SELECT pid FROM pg_stat_activity WHERE application_name = '${name}'`)) as number;
}

describe("WAL senders when the postmaster dies", () => {
  it("a frozen physical WAL sender is killed", async () => {
    const server = await (await FakeAgentServer.create()).start();
    try {
      await server.makeWritable();
      await server.walsender("postgres", "physical", "true");
      const walsender = await pidOf(server, "physical");
      await freeze(walsender);
      process.kill(server.postmasterPid(), "SIGKILL");
      await waitFor("the end of the walsender", () => !processIsAlive(walsender));
    } finally {
      await server.destroy();
    }
  });
});

describe("a member's WAL sender on a new primary", () => {
  const [parent, token] = [
    { term: 1, index: 1 },
    { term: 2, index: 7 },
  ];
  let server: FakeAgentServer;
  before(async () => {
    // Longer than any test waits: who comes in was let in.
    server = await FakeAgentServer.create({ "pg_replica.connection_wait": "1min", authentication_timeout: "10min" });
    await server.start();
    await server.makeWritable(formatToken(token));
  });
  after(() => server.destroy());

  const makeSlot = (name: string) => server.value(`SELECT pg_create_physical_replication_slot('${name}', true)`);
  const arrive = (name: string) =>
    new Attempt(server.walsender("postgres", name, "true").then((client) => client.end()));
  const waitForAdmission = (attempt: Attempt) =>
    waitFor("the WAL sender to be admitted", () => attempt.outcome === "acknowledged");
  const isWaiting = () => serversIn(server.pgdata).some((pid) => /waiting for its replication slot/.test(titleOf(pid)));

  it("waits until the slot for this promotion exists and is inactive", async () => {
    await makeSlot(memberSlotName(2, parent));
    const first = arrive(memberName(2));
    await waitFor("the WAL sender to be held", isWaiting);
    await makeSlot(memberSlotName(2, token));
    await waitForAdmission(first);

    await makeSlot(memberSlotName(3, parent));
    // A temporary slot is held for as long as its session lives, as any is while it is being made.
    const maker = await server.connect();
    await maker.query("SELECT pg_create_physical_replication_slot($1, true, true)", [memberSlotName(3, token)]);
    const second = arrive(memberName(3));
    await waitFor("the WAL sender to be held", isWaiting);
    await maker.end();
    await server.value(`SELECT pg_drop_replication_slot('${memberSlotName(3, parent)}')`);
    await waitForAdmission(second);
  });

  it("does not wait without an older slot of its own, and other roles never wait", async () => {
    await makeSlot(memberSlotName(40, parent));
    await makeSlot("backup_1_1");
    for (const name of [memberName(4), "backup"]) await waitForAdmission(arrive(name));
  });

  it("waits no longer than connection_wait", async () => {
    await makeSlot(memberSlotName(5, parent));
    await reconfigure(server, { "pg_replica.connection_wait": "20ms" });
    await waitForAdmission(arrive(memberName(5)));
  });
});
