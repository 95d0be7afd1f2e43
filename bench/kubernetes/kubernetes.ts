/** The Kubernetes of start.sh, and its clients. */
import { execFile } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { waitFor } from "../../test/harness/wait.js";

export class Kubernetes {
  constructor(readonly directory: string) {}

  async start(imageArchive: string): Promise<void> {
    await this.#run(["bench/kubernetes/start.sh", this.directory]);
    await this.#run(["ctr", "-n", "k8s.io", "images", "import", imageArchive]);
  }

  kubectl(...args: string[]): Promise<string> {
    return this.#run(["kubectl", ...args]);
  }

  helm(...args: string[]): Promise<string> {
    return this.#run(["helm", ...args]);
  }

  async create(resource: string, object: object): Promise<void> {
    const path = `/api/v1/namespaces/default/${resource}`;
    await this.#run(["kubectl", "create", "--raw", path, "-f", "-"], JSON.stringify(object));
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
