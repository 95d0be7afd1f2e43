/** An installation of the chart. */
import type pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { waitFor } from "../../test/harness/wait.js";
import type { Kubernetes } from "./kubernetes.js";

export const releaseName = "db";
export const fullName = `${releaseName}-pg-replica`;
export const podName = (ordinal: number): string => `${fullName}-${ordinal}`;
export const timeoutMs = 600_000;
export const waitOptions = ["--wait", `--timeout=${timeoutMs}ms`];

type Values = Readonly<Record<string, string>>;

interface Pod {
  readonly metadata: { readonly name: string; readonly deletionTimestamp?: string };
  readonly status: {
    readonly podIP?: string;
    readonly containerStatuses?: ReadonlyArray<{ name: string; ready: boolean; containerID: string }>;
  };
}

export class Release {
  readonly #values: Record<string, string> = {
    "image.repository": "localhost/pg_replica",
    "image.tag": "latest",
    "image.pullPolicy": "Never",
    podAntiAffinity: "preferred",
  };
  #pods: readonly Pod[] = [];
  #superuser: pg.ClientConfig = {};
  /** The pooled address, whose clients get no error in a switchover. */
  service: pg.ClientConfig = {};
  /** As of the last `waitForHealthy`. */
  primary = "";

  constructor(readonly kubernetes: Kubernetes) {}

  /** Installs or upgrades, as the manual does, and does not wait for the pods. Earlier values stay. */
  async declare(values: Values, ...options: string[]): Promise<void> {
    const settings = Object.entries({ ...this.#values, ...values }).map((pair) => `--set=${pair.join("=")}`);
    await this.kubernetes.helm(
      "upgrade",
      releaseName,
      "packaging/helm",
      "--install",
      "--reset-then-reuse-values",
      ...settings,
      ...options,
    );
  }

  /** Also waits for the pods, and keeps the values for an installation after "helm uninstall". */
  async apply(values: Values = {}): Promise<void> {
    await this.declare(Object.assign(this.#values, values), ...waitOptions);
    await this.readSecrets();
  }

  async revision(): Promise<string> {
    return String(JSON.parse(await this.kubernetes.helm("get", "metadata", releaseName, "-ojson")).revision);
  }

  async rollBack(revision: string): Promise<void> {
    await this.kubernetes.helm("rollback", releaseName, revision, ...waitOptions);
    await this.waitForHealthy();
  }

  async readSecrets(): Promise<void> {
    this.service = await this.address("uris", "pooled");
    this.#superuser = { user: "postgres", password: await this.secret("cluster", "superuser-password") };
  }

  /** Reads a URI from a Secret, and completes its host name as a pod's resolver would. */
  async address(suffix: string, key: string): Promise<pg.ClientConfig> {
    const { hostname, port, username: user, password, pathname } = new URL(await this.secret(suffix, key));
    const host = hostname.includes(".") ? hostname : `${hostname}.${this.kubernetes.namespace}.svc.cluster.local`;
    return {
      host,
      port: Number(port),
      user,
      password,
      database: pathname.slice(1),
      ssl: { rejectUnauthorized: false },
    };
  }

  async waitForLog(name: string, pattern: RegExp): Promise<void> {
    const isLogged = async () => pattern.test(await this.kubernetes.kubectl("logs", name));
    await waitFor(`${name} to log ${pattern}`, isLogged, timeoutMs, 3000);
  }

  async secret(suffix: string, key: string): Promise<string> {
    const text = await this.kubernetes.kubectl("get", "secret", `${fullName}-${suffix}`, `-ojsonpath={.data.${key}}`);
    return Buffer.from(text, "base64").toString();
  }

  #pod(name: string): Pod | undefined {
    return this.#pods.find(({ metadata }) => metadata.name === name);
  }

  /** For the superuser. It follows the pod's address sooner than the DNS cache does. */
  server(name: string): pg.ClientConfig {
    const address = (): string => this.#pod(name)?.status.podIP ?? "127.0.0.1";
    return {
      ...this.service,
      ...this.#superuser,
      port: 5432,
      get host() {
        return address();
      },
    };
  }

  async query<Row extends object>(name: string, sql: string, database = this.service.database): Promise<Row[]> {
    return (await withClient({ ...this.server(name), database }, (client) => client.query<Row>(sql))).rows;
  }

  command(...args: string[]): Promise<string> {
    return this.kubernetes.kubectl("exec", podName(1), "--", "pg_replica", ...args);
  }

  kill(name: string): Promise<void> {
    return this.kubernetes.killContainer(this.containerId(name));
  }

  containerId(name: string): string {
    const container = this.#pod(name)?.status.containerStatuses?.find((one) => one.name === "postgres");
    return container?.containerID.replace("containerd://", "") ?? "";
  }

  async readPods(): Promise<readonly Pod[]> {
    const list = await this.kubernetes.kubectl("get", "pods", "-lapp.kubernetes.io/component=postgres", "-ojson");
    this.#pods = (JSON.parse(list) as { items: Pod[] }).items;
    return this.#pods;
  }

  /** Waits until there are exactly `size` ready pods, and as many members, which all vote and replicate. */
  async waitForHealthy(size = 3): Promise<void> {
    const isHealthy = async (): Promise<true | string> => {
      const pods = await this.readPods();
      const ready = pods.filter(
        ({ metadata, status }) => !metadata.deletionTimestamp && status.containerStatuses?.every((one) => one.ready),
      );
      if (pods.length !== size || ready.length !== size) return `${ready.length} of ${pods.length} pods are ready`;
      const members = await this.query<Record<"node_id" | "role" | "raft_role" | "state", string>>(
        podName(0),
        "SELECT node_id, role, raft_role, state FROM pg_replica.members()",
        "postgres",
      );
      this.primary = members.find(({ role }) => role === "primary")?.node_id ?? "";
      const standbys = members.filter(({ state, raft_role }) => state === "streaming" && raft_role === "voter");
      return (
        (this.primary !== "" && members.length === size && standbys.length === size - 1) || JSON.stringify(members)
      );
    };
    await waitFor(`${size} healthy nodes`, isHealthy, timeoutMs, 2000);
  }
}
