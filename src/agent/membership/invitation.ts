/**
 * The `join` command, which `pg_replica.add_node` sends to a node that has no cluster yet. It supplies addresses to try
 * in addition to pg_replica.peers. They are kept only in memory, because the log lists all members after registration.
 */

import { splitAddress } from "../../control/diagnosis/view.js";
import { CommandError } from "../errors.js";
import type { Args } from "../requests/context.js";
import { type Clock, waitUntil } from "../runtime/clock.js";

export interface Invited {
  readonly node: string;
  /** Null until the node has joined a cluster. */
  readonly clusterId: string | null;
  readonly memberId: number | null;
}

/** Must fit within the caller's 20 s timeout. */
const joinWaitMs = 12_000;
const pollMs = 50;

export class Invitation {
  #addresses: readonly string[] = [];
  /** The last known reason why this node has not joined. */
  problem = "";

  get addresses(): readonly string[] {
    return this.#addresses;
  }

  /** Resolves when this node has joined. `current` returns its present membership. @throws CommandError */
  async answer(clock: Clock, args: Args, current: () => Invited): Promise<Invited> {
    if (args.dry_run === true || current().clusterId !== null) return current();
    this.#addresses = addressesOf(args.addresses);
    const { problem } = this;
    if (!(await waitUntil(clock, () => current().clusterId !== null, joinWaitMs, pollMs))) {
      const why = this.problem === "" ? problem : this.problem;
      throw new CommandError(
        "not-joined",
        `the node received the cluster's addresses but has not joined within ${joinWaitMs / 1000} s${why === "" ? "" : `: ${why}`}`,
        "The node keeps trying; see its server log. Check that its secret and TLS files match the cluster's and that the Raft ports are open.",
      );
    }
    return current();
  }
}

function addressesOf(value: unknown): string[] {
  const given: readonly unknown[] = Array.isArray(value) ? value : [];
  const addresses = given.filter(
    (address): address is string => typeof address === "string" && splitAddress(address).port !== 0,
  );
  if (addresses.length > 0 && addresses.length === given.length) return addresses;
  throw new CommandError("bad-request", "join takes the addresses of the cluster's agents: host:port", "", "22023");
}
