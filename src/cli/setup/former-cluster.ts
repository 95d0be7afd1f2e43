/** A reinstalled machine has forgotten its peers, but they still dial it. `setup` listens before it creates a cluster. */
import type { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { closeAll, listen } from "../../transport/listener.js";
import { CliError } from "../errors.js";

/** Members redial at every heartbeat, so this covers two attempts for a lease of up to 15 s. */
const listenMs = 1500;
/** The first byte of a TLS handshake. Port scans and TCP health checks send nothing. */
const tlsHandshake = 0x16;

/** @throws CliError if another machine keeps opening TLS connections to the Raft port, as the agents of `setup` do */
export async function refuseFormerMember(raftPort: number): Promise<void> {
  const sockets: Socket[] = [];
  const callers: string[] = [];
  const servers = await listen({
    addresses: "*",
    port: raftPort,
    setting: "pg_replica.raft_port",
    onProblem: () => undefined,
    onSocket: (socket) => {
      sockets.push(socket);
      socket.on("error", () => undefined);
      socket.once("data", (bytes: Buffer) => {
        if (bytes[0] === tlsHandshake) callers.push((socket.remoteAddress ?? "").replace(/^::ffff:/, ""));
        socket.destroy();
      });
    },
  });
  await sleep(listenMs);
  for (const socket of sockets) socket.destroy();
  await closeAll(servers);
  const members = new Set(callers.filter((address, at) => callers.indexOf(address) < at));
  if (members.size === 0) return;
  throw new CliError(
    "cluster-exists",
    `this machine appears to be a member of a running cluster: its Raft port ${raftPort} is being dialed by ${[...members].join(", ")}`,
    'To rejoin, run "pg_replica token create" there and "pg_replica setup --join" here. To create a separate cluster, first remove this node from that one, or stop it.',
  );
}
