/**
 * What a feature may do: propose its own entries, run its own commands, and read. The objects are built field by field, so that
 * a feature cannot reach the lease, a promotion or a re-clone by mistake. This is no sandbox against hostile code.
 */

import { featureWithEntry } from "../control/features.js";
import type { NodeContext } from "./context.js";
import type { AgentFeature, FeatureMember } from "./features.js";
import type { CommandContext } from "./requests/context.js";
import type { Clock } from "./runtime/clock.js";
import type { StepContext } from "./steps/step.js";

function forbidden({ name }: AgentFeature, action: string): Error {
  return new Error(`the feature "${name}" may not ${action}`);
}

function ownSubmit(feature: AgentFeature, submit: NodeContext["submit"]): NodeContext["submit"] {
  return (command) => {
    const isOwn = feature.field !== undefined && featureWithEntry(command.type)?.field?.name === feature.field;
    if (isOwn || feature.coreEntries?.includes(command.type)) return submit(command);
    return Promise.reject(forbidden(feature, `propose the entry "${command.type}"`));
  };
}

function ifAllowed<T>(feature: AgentFeature, command: string, run: () => Promise<T>): Promise<T> {
  if (feature.commands.includes(command) || feature.coreCommands?.includes(command)) return run();
  return Promise.reject(forbidden(feature, `run the command "${command}"`));
}

/** @param clock that of the feature's part */
export function memberFor(feature: AgentFeature, node: FeatureMember, clock: Clock): FeatureMember {
  const { selfId, selfName, log, gossip, config, state, leaseMs, sendGossip, access, startedAtMs } = node;
  const { switchoverProgress, runningFeatures, isServerUp, view, part } = node;
  const { network, lease, serverStatus } = node;
  const { loginRoles } = node.server;
  return {
    ...{ selfId, selfName, log, clock, gossip, config, state, leaseMs, sendGossip, access, startedAtMs },
    ...{ switchoverProgress, runningFeatures, isServerUp, view, part },
    submit: ownSubmit(feature, node.submit),
    network: {
      request: (address, request, ...limits) =>
        ifAllowed(feature, request.kind === "command" ? request.command : request.kind, () =>
          network.request(address, request, ...limits),
        ),
      addressesOf: (host) => network.addressesOf(host),
      whyNoPrimary: (dsn) => network.whyNoPrimary(dsn),
      isAuthenticated: () => network.isAuthenticated(),
      peerCa: () => network.peerCa?.() ?? null,
      servesOtherCertificate: () => network.servesOtherCertificate?.() ?? false,
    },
    server: {
      inspect: (text, values) => node.server.inspect(text, values),
      writeRecord: () => node.server.writeRecord(),
      ...(loginRoles && { loginRoles }),
    },
    driver: { status: () => ({ applied: node.driver.status().applied }) },
    gossipTable: { isAlive: (id) => node.gossipTable.isAlive(id) },
    readBarrier: {
      get caughtUp() {
        return node.readBarrier.caughtUp && !hasUnapplied(feature, node);
      },
    },
    lease: {
      get token() {
        return lease.token;
      },
      get live() {
        return lease.live;
      },
      get open() {
        return lease.open;
      },
    },
    serverStatus: {
      get leaving() {
        return serverStatus.leaving;
      },
      get serverGone() {
        return serverStatus.serverGone;
      },
    },
  };
}

/** True if the feature's field of the state is out of date on this node. */
export function hasUnapplied({ field }: AgentFeature, { state }: Pick<NodeContext, "state">): boolean {
  return field !== undefined && state().unapplied?.[field] !== undefined;
}

export function commandContextFor(feature: AgentFeature, context: CommandContext): CommandContext {
  const { clock, selfId, view, state, isCatchingUp, confirmState, refusalOf, voters, isAlive, inspect } = context;
  const { primaryHealthy, primaryStranded, rejoining, whyNotClonable, checkReadiness } = context;
  const denied = (): never => {
    throw forbidden(feature, "control the server");
  };
  return {
    ...{ clock, selfId, view, state, isCatchingUp, voters, isAlive, inspect },
    ...{ primaryHealthy, primaryStranded, rejoining, whyNotClonable, checkReadiness },
    ...(confirmState && { confirmState }),
    ...(refusalOf && { refusalOf }),
    submit: ownSubmit(feature, context.submit),
    askMember: (member, command, args) => ifAllowed(feature, command, () => context.askMember(member, command, args)),
    restartServer: denied,
    reloadServer: denied,
    recloneServer: denied,
    inPlace: { whyNot: denied, surveyUnlogged: denied, plan: denied, cancel: denied },
    restartSchedule: { requireEmpty: denied, add: denied, cancel: denied },
  };
}

export function stepContextFor(feature: AgentFeature, context: StepContext): StepContext {
  const { call, leader } = context;
  return {
    ...context,
    call: (command, args) => ifAllowed(feature, command, () => call(command, args)),
    ...(leader && { leader: { ...leader, submit: ownSubmit(feature, leader.submit) } }),
  };
}
