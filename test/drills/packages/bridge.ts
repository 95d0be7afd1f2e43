// A private network for containers, 10.77.0.0/24.
import type { ChildProcess } from "node:child_process";
import { holdNamespace, ip } from "../../lab/namespaces.js";

export async function createBridge(): Promise<ChildProcess> {
  const bridge = await holdNamespace();
  await ip(bridge, ["link add bridge0 type bridge", "link set bridge0 up"]);
  return bridge;
}

let links = 0;

/** Returns the process that holds a new network namespace with the address 10.77.0.NUMBER. */
export async function connectHost(bridge: ChildProcess, number: number): Promise<ChildProcess> {
  const host = await holdNamespace();
  const link = `to${++links}`;
  // The hardware address follows from the IP address, as in Docker, so that a neighbour's cache stays valid.
  const hardware = `02:42:0a:4d:00:${number.toString(16).padStart(2, "0")}`;
  await ip(bridge, [
    `link add ${link} type veth peer name eth0 address ${hardware} netns ${host.pid}`,
    `link set ${link} master bridge0 up`,
  ]);
  await ip(host, ["link set lo up", `address add 10.77.0.${number}/24 dev eth0`, "link set eth0 up"]);
  return host;
}
