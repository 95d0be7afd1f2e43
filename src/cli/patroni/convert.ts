/** Converts Patroni's dynamic and local configuration to a cluster configuration, following Patroni's precedence. */
import { isDeepStrictEqual } from "node:util";
import { ConfigError, parseDocument } from "../../control/config/input.js";
import type { ConfigDocument } from "../../control/state/config.js";
import { CliError } from "../errors.js";
import { failoverSettings, quorumRules, synchronousMode } from "./failover.js";
import { adoptionOptions, type PatroniNode } from "./node-options.js";
import { Entry } from "./source.js";
import { tagsOf } from "./tags.js";
import { whyUnmapped } from "./unmapped.js";

export interface Conversion {
  readonly document: ConfigDocument;
  /** Never includes values, because they may be passwords. */
  readonly unmapped: ReadonlyArray<{ readonly file: string; readonly path: string; readonly reason: string }>;
  /** Conversions that the operator should review. */
  readonly notes: readonly string[];
  /** The options for `init` or `join`, by node name. */
  readonly options: ReadonlyMap<string, readonly string[]>;
}

type Values = Record<string, unknown>;

const localKeys = ["scope", "name", "restapi", "bootstrap", "postgresql.data_dir"];
/** Patroni takes these only from the dynamic configuration. */
const dynamicOnly =
  /^(max_(connections|locks_per_transaction|worker_processes|prepared_transactions|wal_senders|replication_slots)|wal_(level|log_hints|keep_segments|keep_size)|track_commit_timestamp|hot_standby)$/;
/** These stay with their node even if it is the only one whose file is given. */
const neverShared = ["pg_replica.tags", "recovery_min_apply_delay"];

/** @param sources any number of patroni.yml files, and at most one output of `patronictl show-config` */
export function convertPatroni(sources: readonly Entry[]): Conversion {
  const notes: string[] = [];
  const locals = sources.filter((source) => localKeys.some((key) => source.at(key).exists));
  const dynamic = dynamicConfiguration(sources, locals, notes);
  const nodes = namedNodes(locals, notes);
  const tags = nodes.map(({ config }) => tagsOf(config.at("tags"), notes));
  const ownParameters = nodes.map(({ config }, at) => ({
    ...parametersOf(config, "node"),
    ...(tags[at]?.length ? { "pg_replica.tags": tags[at].join(", ") } : {}),
  }));
  const parameters = factorOut(ownParameters);
  // In Patroni, a node's own rules replace the shared ones.
  const sharedRules = rulesOf(dynamic, dynamic);
  const rules = factorOut(
    nodes.map(({ config }) => ({ ...withoutOwnFiles(sharedRules, config), ...rulesOf(config, dynamic) })),
  );
  const synchronous = synchronousMode(dynamic);
  const overrides = nodes.map(({ name }, at) => [name, { parameters: parameters.own[at], ...rules.own[at] }]);
  const document = parseDocument({
    name: clusterName(locals),
    postgresql: {
      parameters: {
        ...parametersOf(dynamic, "cluster"),
        ...parameters.common,
        ...failoverSettings(dynamic, synchronous, notes),
      },
      ...(nodes.length === 0 ? sharedRules : rules.common),
    },
    nodes: Object.fromEntries(overrides),
    slots: slotsOf(dynamic, nodes),
    quorum: quorumRules(dynamic, synchronous, ownParameters, notes),
  });
  const options = new Map(nodes.map((node, at) => [node.name, adoptionOptions(node, nodes, tags[at] ?? [])]));
  const unmapped = sources.flatMap((source) =>
    source.leftovers(whyUnmapped).map((leftover) => ({ file: source.file, ...leftover })),
  );
  return { document, unmapped, notes: [...new Set(notes)], options };
}

function dynamicConfiguration(sources: readonly Entry[], locals: readonly Entry[], notes: string[]): Entry {
  const [current, second] = sources.filter((source) => !locals.includes(source));
  if (second !== undefined) {
    const message = `both "${current?.file}" and "${second.file}" contain a dynamic configuration`;
    throw new CliError("bad-config", message, 'Specify only the latest output of "patronictl show-config".');
  }
  const initial = locals.map((local) => local.at("bootstrap.dcs")).filter(({ exists }) => exists);
  const chosen = current ?? initial[0] ?? new Entry("", {});
  for (const other of initial) if (other !== chosen) other.reject(`superseded by "${chosen.file}"`);
  if (current === undefined) {
    notes.push(
      'Changes made with "patronictl edit-config" are missing. Also pass the output of "patronictl show-config".',
    );
  }
  return chosen;
}

function namedNodes(locals: readonly Entry[], notes: string[]): PatroniNode[] {
  if (locals.length === 1) {
    notes.push(
      "This node's parameters and rules were applied to all nodes. Pass every node's file to keep differences and to get --peers.",
    );
  }
  if (locals.length === 0) {
    notes.push(
      "The shared parameters and rules will override those in the nodes' own files, which may be stricter. Also pass every node's patroni.yml.",
    );
  }
  const nodes: PatroniNode[] = [];
  for (const config of locals) {
    const written = config.at("name").text();
    const name =
      written
        ?.toLowerCase()
        .replace(/[^a-z0-9_.-]/g, "_")
        .slice(0, 63) || `node${nodes.length + 1}`;
    if (name !== written)
      notes.push(`The node in "${config.file}" has no valid pg_replica name and was named "${name}".`);
    const other = nodes.find((node) => node.name === name);
    if (other !== undefined) {
      const message = `both "${other.config.file}" and "${config.file}" describe node "${name}"`;
      throw new CliError("bad-config", message, "Specify one file for each node.");
    }
    nodes.push({ name, config });
  }
  return nodes;
}

function clusterName(locals: readonly Entry[]): string | undefined {
  const [scope, other] = new Set(locals.flatMap((local) => local.at("scope").text() || []));
  if (other === undefined) return scope?.replace(/[^\p{L}\p{N}_.-]/gu, "-").slice(0, 63);
  throw new CliError(
    "bad-config",
    `the files belong to different clusters, "${scope}" and "${other}"`,
    "Import one cluster at a time.",
  );
}

/** Separates the values that all nodes have in common from each node's own. */
function factorOut(nodes: readonly Values[]): { common: Values; own: Values[] } {
  const isCommon = ([key, value]: [string, unknown]) =>
    !neverShared.includes(key) && nodes.every((node) => isDeepStrictEqual(node[key], value));
  return {
    common: Object.fromEntries(Object.entries(nodes[0] ?? {}).filter(isCommon)),
    own: nodes.map((node) => Object.fromEntries(Object.entries(node).filter((entry) => !isCommon(entry)))),
  };
}

/** Marks the entry as converted if `config apply` would accept this fragment, and as unmapped otherwise. */
function accepts(entry: Entry, fragment: object): boolean {
  try {
    parseDocument(fragment);
    entry.use();
    return true;
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    entry.reject(error.message.replace(/^.*?: /, ""));
    return false;
  }
}

function parametersOf(config: Entry, scope: "cluster" | "node"): Values {
  const parameters: Values = {};
  const sections = [config.at("postgresql.parameters"), config.at("postgresql.recovery_conf")];
  for (const entry of sections.flatMap((section) => section.children())) {
    const text = entry.text();
    if (text === undefined) continue;
    const [name, value] = modernize(entry.key.toLowerCase(), text);
    if (scope === "node" && dynamicOnly.test(name)) {
      entry.reject("Patroni ignores this parameter in a node's file");
    } else if (name !== entry.key.toLowerCase() && config.at(`postgresql.parameters.${name}`).exists) {
      entry.reject(`superseded by ${name}`);
    } else if (/^max_(wal_senders|replication_slots)$/.test(name) && Number(value) < 10) {
      entry.reject("pg_replica needs at least 10, which adoption sets");
    } else if (/^(standby_mode|trigger_file|checkpoint_segments)$/.test(name)) {
      entry.reject("PostgreSQL no longer has this parameter");
    } else if (/^(unix_socket_directories|hba_file|ident_file|external_pid_file)$/.test(name)) {
      entry.reject("stays in each node's postgresql.conf");
    } else if (accepts(entry, { postgresql: { parameters: { [name]: value } } })) {
      parameters[name] = value;
    }
  }
  return parameters;
}

/** Patroni still accepts these spellings from older PostgreSQL versions. */
function modernize(name: string, value: string): [name: string, value: string] {
  if (name === "wal_keep_segments" && /^\d+$/.test(value)) return ["wal_keep_size", `${Number(value) * 16}MB`];
  return [name, name === "wal_level" && /^(hot_standby|archive)$/i.test(value) ? "replica" : value];
}

/** Patroni writes no rules for a node that names a file of its own, which may be stricter. */
function namesRuleFile(config: Entry, kind: string): boolean {
  return config.at(`postgresql.parameters.${kind}_file`).exists;
}

function withoutOwnFiles(rules: Values, config: Entry): Values {
  return Object.fromEntries(Object.entries(rules).filter(([key]) => !namesRuleFile(config, key.replace("pg_", ""))));
}

function rulesOf(config: Entry, dynamic: Entry): Values {
  const rules: Values = {};
  for (const kind of ["hba", "ident"]) {
    const entry = config.at(`postgresql.pg_${kind}`);
    if (!entry.exists) continue;
    if (namesRuleFile(config, kind) || namesRuleFile(dynamic, kind))
      entry.reject(`Patroni ignores these rules when ${kind}_file is set`);
    else if (accepts(entry, { postgresql: { [entry.key]: entry.value } })) rules[entry.key] = entry.value;
  }
  return rules;
}

function slotsOf(dynamic: Entry, nodes: readonly PatroniNode[]): Values {
  const slots: Values = {};
  for (const entry of dynamic.at("slots").children()) {
    const slot = entry.value ?? {};
    if (dynamic.at("postgresql.use_slots").value === "off") {
      entry.reject("Patroni ignores slots while use_slots is off");
    } else if (nodes.some(({ name }) => name.replace(/[.-]/g, "_") === entry.key)) {
      // Nothing would ever advance this slot.
      entry.reject("pg_replica creates its own slot for each member");
    } else if (accepts(entry, { slots: { [entry.key]: slot } })) {
      slots[entry.key] = slot;
    }
  }
  return slots;
}
