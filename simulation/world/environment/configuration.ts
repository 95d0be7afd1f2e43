/** The files of the cluster configuration on each machine. */
import { isDeepStrictEqual } from "node:util";
import { type NodeConfig, nodeConfig } from "../../../src/control/state/config.js";
import type { ServerConfiguration } from "../../../src/postgres/cluster-config/types.js";
import type { AgentHost } from "../agent/host.js";
import type { Process } from "../agent/process.js";

export const invalid = "invalid";

/** Stands for a value that needs a library or locale which one machine lacks until the faults end. */
export const unusableOn = (node: string) => `unusable on ${node}`;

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

export function configFilesOf(host: AgentHost): ConfigFiles {
  return filesByHost.getOrInsertComputed(host, () => new ConfigFiles(host));
}

/** Undefined in schedules without configuration changes, which then do not pay for the drift checks either. */
export function modelConfiguration(process: Process): ServerConfiguration | undefined {
  const { host, world, knobs } = process;
  if (!knobs.changesConfig) return undefined;
  const files = configFilesOf(host);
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
