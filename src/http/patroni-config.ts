/** Translates between the cluster configuration and the body of /config, which also has Patroni's top-level keys. */

import { ConfigError, isMapping, parseDocument, patchDocument } from "../control/config/input.js";
import { withKeptMode } from "../control/config/mode-change.js";
import { declaredSettings, parseBoolean } from "../control/config/parameters.js";
import { hidden } from "../control/config/secrets.js";
import { type ConfigDocument, sameDocument } from "../control/state/config.js";
import { parseBytes } from "../control/values/quantity.js";
import type { NodeView } from "../control/view/node-view.js";
import { configBody } from "./bodies.js";

type Body = Readonly<Record<string, unknown>>;

/** A key that stands for a parameter. `convert` returns null for an invalid value. */
interface Alias {
  readonly path: readonly string[];
  readonly parameter: string;
  readonly convert: (text: string) => string | null;
}

const aliases: readonly Alias[] = [
  {
    path: ["ttl"],
    parameter: "pg_replica.failover_timeout_ms",
    convert: (text) => (Number(text) > 0 ? String(Math.round(Number(text) * 1000)) : null),
  },
  {
    path: ["synchronous_mode"],
    parameter: "pg_replica.synchronous",
    convert: (text) =>
      text === "quorum" || parseBoolean(text) ? "quorum" : parseBoolean(text) === null ? null : "async",
  },
  {
    path: ["maximum_lag_on_failover"],
    parameter: "pg_replica.maximum_lag_on_failover",
    convert(text) {
      const bytes = parseBytes(text, "B");
      return text === "-1" ? text : bytes === null ? null : `${Math.ceil(bytes / 1024)}kB`;
    },
  },
  { path: ["pg_replica", "failover_timeout_ms"], parameter: "pg_replica.failover_timeout_ms", convert: (text) => text },
  { path: ["pg_replica", "synchronous"], parameter: "pg_replica.synchronous", convert: (text) => text },
];

/** pg_replica derives its intervals from the lease. */
const ignoredKeys = ["loop_wait", "retry_timeout"];
/** Accepted as input; GET shows them in the section `quorum`. */
const quorumKeys = { synchronous_node_count: "acks", synchronous_mode_strict: "strict" };
const alwaysOn = ["use_pg_rewind", "use_slots"];

/** Shown beside hidden values, and ignored as input. */
const versionKey = "config_version";

/**
 * A requested setting is shown even if it is not in force yet. Monitors hash the body to notice changes, so one with hidden
 * values also has the version. A digest would let a reader test guesses of a password.
 * @param shown the part of the document that the reader may see
 */
export function toPatroni(view: NodeView, document: ConfigDocument, version?: number, shown = document): Body {
  const requested = view.awaitsQuorumMode ? "quorum" : view.synchronous;
  const { leaseMs = view.leaseMs, mode = requested } = declaredSettings(document);
  const fixed = configBody({ ...view, leaseMs, synchronous: mode });
  const isPartial =
    version !== undefined && (!sameDocument(shown, document) || JSON.stringify(shown).includes(JSON.stringify(hidden)));
  return {
    ...fixed,
    ...shown,
    postgresql: { ...(fixed.postgresql as Body), ...shown.postgresql },
    ...(isPartial && { pg_replica: { ...(fixed.pg_replica as Body), [versionKey]: version } }),
  };
}

/**
 * Returns the document that a PATCH or PUT asks for. An alias with the value that GET shows changes nothing, so a client can
 * send back what it has read. @throws ConfigError
 */
export function fromPatroni(body: Body, isPatch: boolean, view: NodeView, current: ConfigDocument): ConfigDocument {
  const native = nativePart(body);
  const document = isPatch ? patchDocument(current, native) : parseDocument(native);
  const shown = toPatroni(view, current);
  const kept: Record<string, string | undefined> = {};
  const changed: Record<string, string | null> = {};
  for (const { path, parameter, convert } of aliases) {
    const given = valueAt(body, path);
    if (given === undefined) continue;
    const value = given === null ? null : convert(String(given));
    if (given !== null && value === null) throw new ConfigError(path, "invalid value");
    if (value !== convert(String(valueAt(shown, path)))) changed[parameter] = value;
    else if (!isPatch)
      kept[parameter] = document.postgresql?.parameters?.[parameter] ?? current.postgresql?.parameters?.[parameter];
  }
  const next = patchDocument(document, { postgresql: { parameters: { ...kept, ...changed } } });
  return isPatch ? next : withKeptMode(current, next, false);
}

function nativePart(body: Body): Body {
  for (const key of alwaysOn) {
    if (parseBoolean(String(valueAt(body, ["postgresql", key]) ?? true)) !== true) {
      throw new ConfigError(["postgresql", key], "this cannot be turned off");
    }
  }
  for (const key of Object.keys(body.pg_replica ?? {})) {
    if (key !== versionKey && !aliases.some(({ path }) => path[1] === key)) {
      throw new ConfigError(["pg_replica", key], "unrecognized key", "Set it in postgresql.parameters.");
    }
  }
  const rules = Object.entries(quorumKeys).flatMap(([key, rule]) => (key in body ? [[rule, body[key]]] : []));
  const quorum = { ...(isMapping(body.quorum) && body.quorum), ...Object.fromEntries(rules) };
  const rest = without(rules.length === 0 ? body : { ...body, quorum }, [
    ...Object.keys(quorumKeys),
    ...ignoredKeys,
    ...aliases.map(({ path }) => path[0]),
  ]);
  return isMapping(rest.postgresql) ? { ...rest, postgresql: without(rest.postgresql, alwaysOn) } : rest;
}

function without(body: Body, keys: readonly unknown[]): Body {
  return Object.fromEntries(Object.entries(body).filter(([key]) => !keys.includes(key)));
}

function valueAt(body: Body, path: readonly string[]): unknown {
  return path.reduce<unknown>((value, key) => (isMapping(value) ? value[key] : undefined), body);
}
