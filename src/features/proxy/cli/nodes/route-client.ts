/** One long poll of an agent's POST /pooler. */

import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import * as v from "valibot";
import { describeError } from "../../../../cli/errors.js";
import { bracketed } from "../../../../control/diagnosis/view.js";
import { errorCode } from "../../../../transport/errors.js";
import { lookup } from "../../../../transport/lookup.js";
import { outlooks } from "../../state/outage.js";
import { outdatedRevision, type PoolerReport, type Route, routeExpiryMs } from "../../state/route.js";
import type { ClusterTrust } from "../../state/trust.js";
import { type ControllerSettings, parseJson, trustSchema } from "../directory/files.js";
import { MemberAgent, NotMemberError } from "./member-connection.js";

const addressSchema = v.object({ name: v.string(), host: v.string(), port: v.number() });
const serverSchema = v.nullable(addressSchema);
const ruleSchema = v.object({
  line: v.number(),
  type: v.string(),
  databases: v.array(v.string()),
  users: v.array(v.string()),
  address: v.string(),
  method: v.string(),
  options: v.array(v.string()),
  except: v.exactOptional(v.array(v.string())),
});
const nodeSchema = v.object({ name: v.string(), agent: v.nullable(v.pipe(v.string(), v.url())), server: serverSchema });
const routeSchema = v.object({
  revision: v.string(),
  token: v.object({ term: v.number(), index: v.number() }),
  applied: v.number(),
  fromHolder: v.boolean(),
  isUpgraded: v.optional(v.boolean()),
  // A later release may have other outlooks.
  outlook: v.fallback(v.optional(v.picklist(outlooks)), undefined),
  status: v.picklist(["open", "drain", "hold"]),
  holdMs: v.optional(v.number()),
  primary: serverSchema,
  agents: v.pipe(v.array(v.pipe(v.string(), v.url())), v.nonEmpty()),
  trust: v.optional(trustSchema),
  check: v.optional(
    v.object({
      id: v.number(),
      nodes: v.array(nodeSchema),
      databases: v.array(v.string()),
      delayMs: v.number(),
    }),
  ),
  whyNoWrites: v.optional(v.string()),
  servers: v.array(addressSchema),
  node: v.optional(
    v.object({
      name: v.string(),
      isReadable: v.boolean(),
      wasKeepingUp: v.optional(v.literal(true)),
      lagging: v.optional(
        v.object({
          busy: v.array(v.string()),
          others: v.array(v.string()),
          ports: v.optional(v.object({ long: v.array(v.number()), short: v.array(v.number()) })),
        }),
      ),
      guardsPools: v.optional(v.boolean()),
      rules: v.optional(v.array(ruleSchema)),
    }),
  ),
});

/** The number of short polls after a silence, and the factor by which each further silence raises it. */
const shortPollsFactor = 10;

const revocationSchema = v.object({ error: v.literal("revoked-key") });

class UnknownKeyError extends Error {}
/** The primary has rejected the key. Any other node may just not know it yet. */
export class RevokedKeyError extends UnknownKeyError {}
class SilenceError extends Error {}
/** The poll's connection was verified with CAs that have since been replaced, or was not verified at all. */
class OutdatedTrustError extends Error {}

export class NoRouteError extends Error {
  /** True if an agent has answered, but the key or its certificate was not accepted. Waiting would not help then. */
  readonly isRefused: boolean;

  constructor(agents: readonly string[], errors: readonly unknown[]) {
    super(agents.map((agent, at) => `could not poll ${agent}: ${describeError(errors[at])}`).join("\n"));
    this.isRefused = errors.some(
      (error) =>
        error instanceof UnknownKeyError ||
        error instanceof NotMemberError ||
        /CERT|SIGNATURE|TLS|SSL|EPROTO/.test(errorCode(error)),
    );
  }
}

/**
 * A trial makes a connection of its own. Other polls keep using theirs, however old it is.
 * @param onUnchanged is called whenever the agent confirms its last route, and keeps the poll open. If it throws, the poll fails.
 */
export async function pollRoute(
  agent: string,
  settings: ControllerSettings,
  report: PoolerReport,
  onUnchanged?: () => void,
): Promise<Route> {
  const silence = new AbortController();
  const { signal } = silence;
  let timer: NodeJS.Timeout | undefined;
  const headers = { authorization: `Bearer ${settings.key}`, "content-type": "application/json" };
  const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
    openRequest(agent, settings, report.isTrial === true, { method: "POST", headers, signal })
      // A `MemberAgent` has time limits of its own until it has a connection.
      .on("socket", () => {
        timer = setTimeout(() => silence.abort(), routeExpiryMs).unref();
      })
      .on("response", resolve)
      .on("error", (error) => reject(signal.aborted ? new SilenceError("the agent does not answer") : error))
      .on("information", () => {
        timer?.refresh();
        try {
          onUnchanged?.();
        } catch (error) {
          reject(error);
          silence.abort();
        }
      })
      .end(JSON.stringify({ ...report, canWait: onUnchanged !== undefined }));
  });
  const body = await text(response);
  const route = parseJson(routeSchema, body);
  if (route !== null) return route;
  if (parseJson(revocationSchema, body) !== null)
    throw new RevokedKeyError(
      "the proxy key is not registered; set this proxy up again, with a new token if it has one",
    );
  if (response.statusCode === 401) throw new UnknownKeyError("the proxy key is not registered on this node");
  throw new Error(`unexpected answer with HTTP status ${response.statusCode}`);
}

/** A change of the trust leaves the connections behind that were verified with the former one. */
const memberAgents = new WeakMap<ClusterTrust, MemberAgent>();

function openRequest(
  agent: string,
  { trust, ca }: ControllerSettings,
  isTrial: boolean,
  options: http.RequestOptions,
): http.ClientRequest {
  if (trust === undefined) {
    const protocol = agent.startsWith("https:") ? https : http;
    return protocol.request(`${agent}/pooler`, { ...options, ca, lookup, ...(isTrial && { agent: false }) });
  }
  const create = () => new MemberAgent(trust, { keepAlive: !isTrial });
  if (!isTrial && !memberAgents.has(trust)) memberAgents.set(trust, create());
  const target = { host: agentHost(agent), port: agentPort(agent), path: "/pooler" };
  return http.request({ ...options, ...target, agent: isTrial ? create() : memberAgents.get(trust) });
}

/**
 * Returns a `pollRoute` for one agent's successive polls. An intermediary such as Envoy drops "102 Processing", so after a silence
 * some polls ask for prompt answers. Those cost the agent far more, so their number grows only if no such status gets through.
 *
 * A peer can keep a poll open for as long as it likes. If the CAs change meanwhile, its answer is dropped and the poll is repeated.
 */
export function routePoller(agent: string, currentSettings: () => ControllerSettings) {
  let shortPollsLeft = 0;
  let silences = 0;
  return async function poll(report: PoolerReport, onUnchanged: () => void): Promise<Route> {
    const settings = currentSettings();
    const requireSameCa = () => {
      if (currentSettings().trust?.ca !== settings.trust?.ca) throw new OutdatedTrustError();
    };
    const noteUnchanged = () => {
      requireSameCa();
      silences = 0;
      onUnchanged();
    };
    try {
      const route = await pollRoute(agent, settings, report, shortPollsLeft > 0 ? undefined : noteUnchanged);
      requireSameCa();
      if (shortPollsLeft > 0) shortPollsLeft--;
      return route;
    } catch (error) {
      if (error instanceof OutdatedTrustError)
        return poll({ ...report, revision: outdatedRevision(report.revision) }, onUnchanged);
      if (shortPollsLeft === 0 && error instanceof SilenceError) shortPollsLeft = shortPollsFactor ** ++silences;
      throw error;
    }
  };
}

/** @param moveOptions for a host that has lost its own address too */
export function noAnswerHint(moveOptions: string | null = null): string {
  const command = `pg_replica proxy setup --node-address HOST${moveOptions === null ? "" : ` ${moveOptions}`}`;
  return `If the nodes have new addresses, run "${command}" with that of any node. Otherwise check this host's network, and open their HTTP ports to it. If the key was revoked, or the cluster has another CA, get another token with "pg_replica proxy token".`;
}

/** @throws NoRouteError with every agent's reason if none accepts the key */
export function findRoute(controller: ControllerSettings): Promise<Route> {
  const report = { name: "new", revision: "", state: "down", isTrial: true } as const;
  return Promise.any(controller.agents.map((agent) => pollRoute(agent, controller, report))).catch(
    ({ errors }: AggregateError) => Promise.reject(new NoRouteError(controller.agents, errors)),
  );
}

export function agentHost(agent: string): string {
  return new URL(agent).hostname.replace(/^\[|\]$/g, "");
}

function agentPort(agent: string): number {
  const { port, protocol } = new URL(agent);
  return Number(port) || (protocol === "https:" ? 443 : 80);
}

/** The URLs that one of `agents` would have at another host. Without `port`, each keeps its own. */
export function movedAgents(agents: readonly string[], host: string, port?: number): string[] {
  const moved = agents.map((agent) => `${new URL(agent).protocol}//${bracketed(host)}:${port ?? agentPort(agent)}`);
  return [...new Set(moved)];
}
