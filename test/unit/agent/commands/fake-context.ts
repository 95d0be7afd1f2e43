/** A command context for one node of a cluster that applies every submitted command at once. */

import type { CommandName, ResultOf } from "../../../../src/agent/api/table.js";
import { type AnyCommand, execute } from "../../../../src/agent/requests/command.js";
import type { Args, CommandContext } from "../../../../src/agent/requests/context.js";
import { standbyClusterView } from "../../../../src/agent/standby-cluster/view.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import { currentHolder, nodeName } from "../../../../src/control/state/queries.js";
import type { MemberView } from "../../../../src/control/view/node-view.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";
import { current, upstream } from "../../control/standby-cluster/builders.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { SteppedClock } from "../stepped-clock.js";
import { commands } from "./all-commands.js";

export interface ContextFacts extends Partial<Omit<CommandContext, "clock">> {
  /** How the members appear in the view, by name. By default, node a is the Raft leader and every standby streams. */
  readonly members?: Readonly<Record<string, Partial<MemberView>>>;
}

export function fakeContext(cluster: Cluster, { members = {}, ...overrides }: ContextFacts = {}) {
  const clock = new SteppedClock();
  const submitted: CommandBody[] = [];
  const asked: Array<[node: string, command: string, args: Args]> = [];
  const rebuilds: Array<string | undefined> = [];
  const view = () => {
    const { state } = cluster;
    const holder = currentHolder(state);
    return primaryView({
      self: { id: context.selfId, name: nodeName(state, context.selfId) },
      primary: holder === null ? null : nodeName(state, holder),
      members: state.members.map(({ id, name }) =>
        fakeMember(id, name, {
          version: "0.10.0",
          role: id === holder ? "primary" : "standby",
          state: id === holder ? "running" : "streaming",
          ...members[name],
        }),
      ),
      ...standbyClusterView(state),
    });
  };
  const context: CommandContext = {
    clock,
    view,
    selfId: 1,
    state: () => cluster.state,
    isCatchingUp: () => false,
    primaryHealthy: async () => true,
    primaryStranded: async () => false,
    voters: () => cluster.state.members.map(({ id }) => id),
    isAlive: () => true,
    rejoining: () => false,
    whyNotClonable: async () => null,
    restartServer: () => {},
    inPlace: {
      surveyUnlogged: async () => ({ hasRelations: false, data: [], catalog: new Map() }),
      whyNot: () => null,
      plan: async () => true,
      cancel: () => undefined,
    },
    restartSchedule: { requireEmpty: () => {}, add: async () => {}, cancel: async () => {} },
    reloadServer: async () => true,
    recloneServer: (source) => void rebuilds.push(source),
    inspect: async () => [],
    checkReadiness: async () => [],
    ...overrides,
    submit: async (command) => {
      submitted.push(command);
      return overrides.submit?.(command) ?? cluster.try(command);
    },
    askMember: async (member, command, args) => {
      asked.push([member.name, command, args]);
      return overrides.askMember?.(member, command, args) ?? `the answer of ${member.name}`;
    },
  };
  return { context, clock, submitted, asked, rebuilds };
}

/** Executes a command of the table for an authorized caller. `node` holds the components that its handler uses. */
export function runCommand<N extends CommandName>(
  context: CommandContext,
  name: N,
  args: Args = {},
  node: object = {},
) {
  return execute(name, commands[name] as AnyCommand<object>, args, context, node) as Promise<ResultOf<N>>;
}

/** Starts a switchover from the current primary. */
export function switchingOver(cluster: Cluster = steadyCluster(), target: number | null = 2): Cluster {
  cluster.apply({ type: "handover", from: current(cluster), target });
  return cluster;
}

/** Records that the primary has stopped cleanly at 0/400. */
export function released(cluster: Cluster): Cluster {
  cluster.apply({ type: "release", token: current(cluster), shutdownLsn: "0/400", text: "" });
  return cluster;
}

/** A cluster that has handed over to cluster "other" at 0/400 on timeline 2. Node a is its standby leader. */
export function demotedCluster(): Cluster {
  const cluster = steadyCluster();
  cluster.apply({ type: "demoteCluster", from: cluster.first, upstream, successor: "other" });
  released(cluster).apply({ type: "standbyLeader", from: current(cluster), node: 1, text: "" });
  return cluster;
}
