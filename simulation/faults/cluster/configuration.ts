/**
 * An operator who changes the cluster configuration. Every change adds a parameter of its own and none removes one, so a lost
 * update or a return to an old version shows as a missing name.
 */

import { CommandError } from "../../../src/agent/errors.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { invalid, unusableOn } from "../../world/environment/configuration.js";

export class ConfigChanges {
  readonly acknowledged: string[] = [];
  #count = 0;

  constructor(readonly cluster: Cluster) {}

  start(): void {
    const { cluster } = this;
    if (!cluster.knobs.changesConfig) return;
    cluster.repeatFault("configChange", cluster.world.knobs.leaseMs, () => {
      for (let concurrent = cluster.random.pick([1, 1, 2]); concurrent > 0; concurrent--) this.#change();
    });
  }

  #change(): void {
    const { random, world, truth } = this.cluster;
    if (truth.members.length === 0) return;
    const process = this.cluster.someAgent();
    const name = `sim.change_${++this.#count}`;
    const node = random.pick(truth.members).name;
    const parameters = {
      [name]: random.chance(0.8) ? "on" : random.pick([invalid, unusableOn(node)]),
      ...(random.chance(0.1) && { "pg_replica.failover_timeout_ms": world.knobs.leaseMs * random.pick([1, 2]) }),
    };
    const patch = { postgresql: { parameters }, nodes: { [node]: { pg_hba: [`local ${name} all peer`] } } };
    process?.later(0, `config set ${name}`, () =>
      process.agent.command({ kind: "socket" }, "configChange", { patch }).then(
        () => this.acknowledged.push(name),
        (error: unknown) => error instanceof CommandError || world.fail(error),
      ),
    );
  }
}
