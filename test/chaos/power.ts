// Power failures. Unlike a killed host, the node loses its unflushed writes, and closes no connection.
import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { PowerDisk } from "../lab/power-disk.js";
import { signal } from "../signal.js";
import { freezeAll } from "../support/freeze.js";
import type { OutagePlan } from "./power-plan.js";
import type { Host, Lab, Stage } from "./stage.js";

/** Resolves when every node has been started again. */
export async function inflictOutage({ hosts, lab }: Stage, { startsAfterMs, victims }: OutagePlan): Promise<void> {
  assert(lab !== null, "power failures need network namespaces");
  await delay(startsAfterMs);
  const hostOf = (node: string) => hosts.find(({ name }) => name === node) ?? assert.fail(`there is no host ${node}`);
  const nodes = victims.map(({ node }) => hostOf(node));
  cutPower(lab, nodes);
  await Promise.all(
    victims.map(async ({ node, offMs, againAfterMs }) => {
      await restartAfter(lab, hostOf(node), offMs);
      if (againAfterMs === null) return;
      await delay(againAfterMs);
      await failPower(lab, hostOf(node), 0);
    }),
  );
}

export async function failPower(lab: Lab, node: Host, offMs: number): Promise<void> {
  cutPower(lab, [node]);
  await restartAfter(lab, node, offMs);
}

/** The processes stop first, so that none of them sees an I/O error. */
export function cutPower(lab: Lab, nodes: readonly Host[]): void {
  freezeAll(() => nodes.flatMap(({ name }) => lab.network.processes(name)));
  PowerDisk.cut(nodes.map((node) => diskOf(lab, node)));
  for (const { logFile } of nodes) appendFileSync(logFile, `${new Date().toISOString()} the power fails\n`);
}

/** Call this after `cutPower`. */
export async function restartAfter(lab: Lab, node: Host, offMs: number): Promise<void> {
  const plugIn = await lab.network.unplug(node.name);
  for (const pid of lab.network.processes(node.name)) signal(pid, "SIGKILL");
  await node.killHost();
  await Promise.all([diskOf(lab, node).unmount(), delay(offMs)]);
  await diskOf(lab, node).mount();
  await plugIn();
  node.startHost();
}

export function diskOf({ disks }: Lab, { name }: Host): PowerDisk {
  const disk = disks.get(name);
  assert(disk instanceof PowerDisk, `the disk of node ${name} is not a block device`);
  return disk;
}
