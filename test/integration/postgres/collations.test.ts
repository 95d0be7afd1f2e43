// The collation library versions and the architecture that the agent observes.
// @postgres 14 18
import assert from "node:assert/strict";
import { machine } from "node:os";
import { after, it } from "node:test";
import { architectureOf } from "../../../src/control/values/architecture.js";
import { major } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { ServerGroup } from "./servers.js";

const cluster = new ServerGroup();
after(() => cluster.close());

it("a server reports the version of the collation library that its databases use", async () => {
  const server = await cluster.primaryNode();
  const local = server.local();
  const cpu = major < 18 ? { architecture: architectureOf(machine()) } : {};
  await waitFor("the first reading", async () => major >= 18 || "architecture" in (await local.observe()).collations);
  assert.deepEqual((await local.observe()).collations, cpu, "with C alone nothing depends on a library");
  if (major < 15) return;
  await server.query("CREATE DATABASE icu TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en' LOCALE 'C'");
  const version = await server.text(
    "SELECT pg_database_collation_actual_version(oid) FROM pg_database WHERE datname = 'icu'",
  );
  await server.query("SELECT pg_reload_conf()");
  await waitFor("the agent to observe ICU", async () => "ICU" in (await local.observe()).collations);
  assert.deepEqual((await local.observe()).collations, { ICU: version, ...cpu });
});
