/** Turns the arguments of `config set` and `config unset` into a merge patch. */

import { isMapping, sectionNames } from "../../control/config/input.js";
import { featureSections } from "../../control/state/config.js";
import { CliError } from "../errors.js";

type Patch = Record<string, unknown>;

/** What Patroni's top-level keys are called here. */
const patroniKeys: ReadonlyMap<string, string> = new Map([
  ["ttl", "Set pg_replica.failover_timeout_ms instead."],
  ["synchronous_mode", "Set pg_replica.synchronous to quorum or async instead."],
  ["synchronous_node_count", "Set quorum.acks instead."],
  ["synchronous_mode_strict", "Set quorum.strict instead."],
  ["maximum_lag_on_failover", "Set pg_replica.maximum_lag_on_failover instead."],
  ["pause", 'Use "pg_replica pause" or "pg_replica resume".'],
]);

export function setPatch(assignments: readonly string[], node?: string): Patch {
  return toPatch(
    assignments.map((assignment, index) => {
      const [, name, value = ""] = /^([^=]+)=(.*)$/s.exec(assignment) ?? [];
      if (name === undefined) {
        // The argument may be the tail of an unquoted secret, so it is not repeated.
        const hint = "Write it as in work_mem=64MB, and quote an argument that contains spaces.";
        throw new CliError("bad-usage", `argument ${index + 1} is not of the form NAME=VALUE`, hint);
      }
      const path = pathOf(name, node);
      if (/^pg_(hba|ident)$/.test(path.at(-1) ?? "")) {
        throw new CliError(
          "bad-usage",
          `${path.at(-1)} is a list of rules`,
          'Use "config allow", "config edit" or "config apply".',
        );
      }
      return [path, unquote(name.endsWith(" ") ? value.trimStart() : value)];
    }),
  );
}

export function unsetPatch(names: readonly string[], node?: string): Patch {
  if (names.some((name) => name.includes("=")))
    throw new CliError("bad-usage", "config unset takes names without values");
  return toPatch(names.map((name) => [pathOf(name, node), null]));
}

/** Accepts a value that was copied from postgresql.conf with its quotes. */
function unquote(value: string): string {
  return /^'((?:[^']|'')*)'$/.exec(value)?.[1]?.replaceAll("''", "'") ?? value;
}

/** A name is a path into the document if it begins with a section, and a parameter otherwise. */
export function pathOf(written: string, node?: string): string[] {
  const name = written.trim();
  if (name === "" || name.endsWith(".")) throw new CliError("bad-usage", `invalid name "${name}"`);
  const hint = patroniKeys.get(name);
  if (hint !== undefined) throw new CliError("bad-usage", `"${name}" is a Patroni setting`, hint);
  const [section = "", ...rest] = name.split(".");
  const server = node === undefined ? ["postgresql"] : ["nodes", node];
  // Before a feature had its section, that prefix named a custom parameter.
  const isAdded = featureSections.parts.some(
    (featureSection) =>
      featureSection.name === section && (rest.length === 0 || featureSection.keys.includes(rest.join("."))),
  );
  if (!isAdded && !sectionNames.includes(section)) return [...server, ...serverPath(name)];
  if (section === "postgresql") return [...server, ...serverPath(rest.join("."))];
  if (node !== undefined) throw new CliError("bad-usage", `"${name}" cannot be combined with --node`);
  if (section !== "nodes" || rest.length === 0) return [section, ...rest];
  // Node names may contain dots.
  const [, owner = "", entry = ""] = /^(.*?)(?:\.(parameters(?:\..*)?|pg_hba|pg_ident))?$/s.exec(rest.join(".")) ?? [];
  return [section, owner, ...serverPath(entry)];
}

function serverPath(name: string): string[] {
  if (name === "") return [];
  return /^(parameters|pg_hba|pg_ident)$/.test(name)
    ? [name]
    : ["parameters", name.replace(/^parameters\./, "").toLowerCase()];
}

function toPatch(entries: ReadonlyArray<readonly [readonly string[], string | null]>): Patch {
  const patch: Patch = Object.create(null);
  for (const [path, value] of entries) {
    let parent = patch;
    for (const [depth, key] of path.entries()) {
      const isLast = depth === path.length - 1;
      if (key in parent && (isLast || !isMapping(parent[key]))) {
        throw new CliError("bad-usage", `"${key}" is specified more than once`);
      }
      parent[key] ??= isLast ? value : Object.create(null);
      if (!isLast) parent = parent[key] as Patch;
    }
  }
  return patch;
}
