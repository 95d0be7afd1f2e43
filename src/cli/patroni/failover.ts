/** Converts Patroni's timeouts and synchronous mode. */

import { parseBoolean } from "../../control/config/parameters.js";
import { chooseSingleCopy } from "../../control/failover/quorum/second-copy.js";
import type { QuorumPolicy } from "../../control/state/policy.js";
import { effectiveTags } from "../../control/state/queries.js";
import { parseRoleTags } from "../../control/state/tags.js";
import { parseBytes, parseDurationMs } from "../../control/values/quantity.js";
import { parsed, wholeNumber } from "./parsed.js";
import type { Entry } from "./source.js";

/** With "fixed", Patroni names the standbys that every commit waits for. */
export type SynchronousMode = "off" | "fixed" | "quorum";

export function synchronousMode(dynamic: Entry): SynchronousMode {
  const mode = parsed(dynamic.at("synchronous_mode"), (text) =>
    /^quorum$/i.test(text) ? "quorum" : parseBoolean(text),
  );
  return mode === "quorum" ? mode : mode ? "fixed" : "off";
}

export function failoverSettings(dynamic: Entry, mode: SynchronousMode, notes: string[]): Record<string, string> {
  const settings: Record<string, string> = {};
  const ttlMs = parsed(dynamic.at("ttl"), (text) => parseDurationMs(text, "s"));
  if (ttlMs !== null) {
    const timeout = `${Math.min(Math.max(ttlMs / 1000, 1), 600)}s`;
    settings["pg_replica.failover_timeout_ms"] = timeout;
    notes.push(`ttl became pg_replica.failover_timeout_ms = ${timeout}. Remove that line to use the default of 3s.`);
  }
  const lag = parsed(dynamic.at("maximum_lag_on_failover"), (text) => parseBytes(text, "B"));
  // Patroni applies its default too.
  settings["pg_replica.maximum_lag_on_failover"] = `${Math.floor((lag ?? 1024 * 1024) / 1024)}kB`;
  if (mode !== "off") settings["pg_replica.synchronous"] = "quorum";
  else {
    notes.push(
      "Commits will wait for a standby, because quorum mode is the default. To keep Patroni's asynchronous mode, set pg_replica.synchronous = async.",
    );
  }
  return settings;
}

/**
 * Keeps the number of copies. A standby that passes /sync must have every commit, and we cannot single one out as Patroni
 * does, so Patroni's fixed standbys become all that are eligible.
 * @param nodes the converted parameters of each node whose file was given
 */
export function quorumRules(
  dynamic: Entry,
  mode: SynchronousMode,
  nodes: ReadonlyArray<Readonly<Record<string, unknown>>>,
  notes: string[],
): QuorumPolicy {
  const count = parsed(dynamic.at("synchronous_node_count"), wholeNumber) ?? 1;
  const isStrict = parsed(dynamic.at("synchronous_mode_strict"), parseBoolean);
  if (mode === "off") return {};
  const eligible = nodes.length > 1 ? nodes.filter(canConfirm).length - 1 : null;
  const acks = eligible === null ? count : mode === "fixed" ? eligible : Math.min(count, eligible);
  if (acks > count) {
    const instead = count > 1 ? `set quorum.acks=${count}` : "unset quorum.acks";
    notes.push(
      `Commits will wait for all ${acks} eligible standbys, so that each one that passes /sync has every commit. If nothing uses that health check, "pg_replica config ${instead}" lets them wait for the fastest.`,
    );
  }
  if (!isStrict && (eligible ?? 0) >= 2)
    notes.push(
      `Commits will wait while no standby can confirm them. "${chooseSingleCopy}" lets the primary commit alone, as in Patroni.`,
    );
  return { ...(acks > 1 && { acks }), ...(isStrict && { strict: true }) };
}

export function canConfirm(parameters: Readonly<Record<string, unknown>>): boolean {
  const { nofailover, nosync } = effectiveTags(parseRoleTags(String(parameters["pg_replica.tags"] ?? "")));
  const isDelayed = Number.parseFloat(String(parameters.recovery_min_apply_delay)) > 0;
  return !isDelayed && !nofailover && !nosync;
}
