/** The Kubernetes of start.sh, and its clients. */
import { execFile } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { promisify } from "node:util";
import { waitFor } from "../../test/harness/wait.js";

export class Kubernetes {
  constructor(
    readonly directory: string,
    readonly namespace = "default",
  ) {}

  async start(imageArchive: string): Promise<void> {
    await this.#run(["bench/kubernetes/start.sh", this.directory]);
    await this.#run(["ctr", "-n", "k8s.io", "images", "import", imageArchive]);
  }

  kubectl(...args: string[]): Promise<string> {
    return this.#run(["kubectl", "-n", this.namespace, ...args]);
  }

  helm(...args: string[]): Promise<string> {
    return this.#run(["helm", "-n", this.namespace, ...args]);
  }

  /** Runs commands of the manual, in the default namespace. */
  shell(script: string): Promise<string> {
    return this.#run(["bash", "-e", "-o", "pipefail", "-c", script]);
  }

  async create(resource: string, object: object): Promise<void> {
    const path = `/api/v1/namespaces/${this.namespace}/${resource}`;
    await this.#run(["kubectl", "create", "--raw", path, "-f", "-"], JSON.stringify(object));
  }

  async createAll(items: readonly object[]): Promise<void> {
    const list = JSON.stringify({ apiVersion: "v1", kind: "List", items });
    await this.#run(["kubectl", "-n", this.namespace, "create", "--validate=false", "-f", "-"], list);
  }

  async createNamespace(name: string): Promise<Kubernetes> {
    await this.kubectl("create", "namespace", name);
    return new Kubernetes(this.directory, name);
  }

  /** @param container is frozen meanwhile, so that the copy is of one moment, like a snapshot */
  async copyClaim(name: string, target: Kubernetes, container?: string): Promise<void> {
    const volumeName = await this.kubectl("get", "pvc", name, "-ojsonpath={.spec.volumeName}");
    const spec = JSON.parse(await this.kubectl("get", "pv", volumeName, "-ojsonpath={.spec}"));
    const path = `${spec.local.path}-${target.namespace}`;
    const freezer = async (verb: string) => container && this.#run(["ctr", "-n", "k8s.io", "tasks", verb, container]);
    await freezer("pause");
    await this.#run(["cp", "-a", spec.local.path, path]).finally(() => freezer("resume"));
    const volume = { ...spec, local: { path }, claimRef: { namespace: target.namespace, name } };
    const claim = { accessModes: spec.accessModes, resources: { requests: spec.capacity } };
    await target.createAll([
      { apiVersion: "v1", kind: "PersistentVolume", metadata: { name: basename(path) }, spec: volume },
      { apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: { name }, spec: claim },
    ]);
  }

  /** Ends all of its processes at once, without the API server. */
  async killContainer(id: string): Promise<void> {
    await this.#run(["ctr", "-n", "k8s.io", "tasks", "kill", "--all", "--signal", "SIGKILL", id]);
  }

  async withoutApiServer(work: () => Promise<void>): Promise<void> {
    const pid = Number(readFileSync(join(this.directory, "kube-apiserver.pid"), "utf8"));
    process.kill(pid, "SIGKILL");
    await waitFor("the API server to exit", () => !existsSync(`/proc/${pid}`));
    await work().finally(() => this.#run(["bench/kubernetes/start.sh", this.directory, "api-server"]));
  }

  /** The caller's own configuration could name a real cluster or a proxy, so none of it is passed on. */
  async #run([program = "", ...args]: readonly string[], input?: string): Promise<string> {
    const { PATH, PG_REPLICA_LAB } = process.env;
    const env = { PATH, PG_REPLICA_LAB, HOME: this.directory, KUBECONFIG: join(this.directory, "kubeconfig") };
    const running = promisify(execFile)(program, args, { env, maxBuffer: 2 ** 26 });
    running.child.stdin?.end(input);
    return (await running).stdout.trim();
  }
}
