/**
 * Changes of the cluster configuration: the operator who makes them, each machine's files, and the checks. Every change adds a
 * parameter of its own and none removes one, so a lost update or a return to an old version shows as a missing name.
 */
import { isDeepStrictEqual } from "node:util";
import { CommandError } from "../../../src/agent/errors.js";
import { type NodeConfig, nodeConfig } from "../../../src/control/config/document.js";
import { declaredSettings } from "../../../src/control/config/parameters.js";
import type { ServerConfiguration } from "../../../src/postgres/cluster-config/types.js";
import { Violation } from "../../engine/violation.js";
import type { AgentHost } from "../agent/host.js";
import type { Process } from "../agent/process.js";
import type { Cluster } from "../cluster/cluster.js";

const invalid = "invalid";

/** Stands for a value that needs a library or locale which one machine lacks until the faults end. */
const unusableOn = (node: string) => `unusable on ${node}`;

class ConfigFiles {
  onDisk = nodeConfig({}, "");
  #loaded = this.onDisk;
  #serverLife = -1;

  constructor(readonly host: AgentHost) {}

  /** A server also reads the files when it starts. */
  get inForce(): NodeConfig {
    if (this.#serverLife !== this.host.life) this.reload();
    return this.#loaded;
  }

  reload(): void {
    this.#serverLife = this.host.life;
    this.#loaded = this.onDisk;
  }

  write(file: Partial<NodeConfig>): void {
    this.#loaded = this.inForce;
    this.onDisk = { ...this.onDisk, ...file };
  }
}

const filesByHost = new WeakMap<AgentHost, ConfigFiles>();

function filesOf(host: AgentHost): ConfigFiles {
  const files = filesByHost.get(host) ?? new ConfigFiles(host);
  filesByHost.set(host, files);
  return files;
}

/** Undefined in schedules without configuration changes, which then do not pay for the drift checks either. */
export function modelConfiguration(process: Process): ServerConfiguration | undefined {
  const { host, world, knobs } = process;
  if (!knobs.changesConfig) return undefined;
  const files = filesOf(host);
  const onServer = <T>(name: string, effect: () => T) =>
    process.step(host.outageMs("storageStall") + host.cluster.delay(world.knobs.syncMeanMs), name, () => {
      if (!process.hasPostmaster) throw new Error("the server is not running");
      return effect();
    });
  const isValid = ({ parameters }: NodeConfig) =>
    Object.values(parameters).every(
      (value) => value !== invalid && (world.healed || value !== unusableOn(host.config.nodeId)),
    );
  return {
    hasFallenBack: async () => false,
    confirmStart: async () => undefined,
    validate: (config) =>
      onServer("validate", () => ({
        isComplete: true,
        warnings: [],
        objection: isValid(config) ? null : { cause: "invalid value" },
      })),
    isInstalled: async (config) => isDeepStrictEqual(files.onDisk, config),
    async install(config) {
      const keepsAll = Object.keys(files.onDisk.parameters).every((name) => name in config.parameters);
      process.require(keepsAll, "config-went-back", "installs a configuration that lacks an earlier change");
      process.require(isValid(config), "config-invalid", "installs a configuration that its server rejects");
      await onServer("write pg_hba.conf", () => files.write({ pg_hba: config.pg_hba }));
      await onServer("write parameters", () => files.write({ parameters: config.parameters }));
    },
    reload: () => onServer("reload the configuration", () => files.reload()),
    effect: async () => ({ pendingRestart: [], overridden: [] }),
    async profile() {
      const { parameters } = files.inForce;
      return { profile: { parameters, exempt: [], hba: [], identDigest: "" }, digest: Object.keys(parameters).join() };
    },
  };
}

export class ConfigChanges {
  readonly #acknowledged: string[] = [];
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
      process.agent.command("configChange", { patch }).then(
        () => this.#acknowledged.push(name),
        (error: unknown) => error instanceof CommandError || world.fail(error),
      ),
    );
  }

  /** Returns null once every data node runs with the committed configuration. */
  whyNotConverged(): string | null {
    const { truth, servers } = this.cluster;
    const document = truth.config?.document ?? {};
    const parameters = document.postgresql?.parameters ?? {};
    const lost = this.#acknowledged.find((name) => !(name in parameters));
    if (lost !== undefined) throw new Violation("config-lost", `the acknowledged change ${lost} is gone`);
    if (Object.values(parameters).includes(invalid))
      throw new Violation("config-invalid", "an invalid value was committed");
    if ((declaredSettings(document).leaseMs ?? truth.leaseMs) !== truth.leaseMs)
      return "the declared lease is not in force";
    const behind = truth.members.find(({ id, name, kind }) => {
      const host = servers[id] as AgentHost;
      // A server whose promotion hangs forever needs an operator.
      if (kind !== "data" || host.phase === "promoting") return false;
      return !isDeepStrictEqual(filesOf(host).inForce, nodeConfig(document, name));
    });
    return behind === undefined
      ? null
      : `node ${behind.id} does not run with configuration version ${truth.config?.version}`;
  }
}
