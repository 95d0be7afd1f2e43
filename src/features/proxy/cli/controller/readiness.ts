/** Tells systemd when the applications may start: from then on, the proxies serve their clients or keep them waiting. */
import { execFile } from "node:child_process";
import { waitUntil } from "../../../../cli/client/wait-until.js";
import { HaproxyConsole } from "../haproxy/console.js";

/** After this, a proxy that cannot start no longer holds up the boot, and systemd has no reason to kill the controller. */
const timeoutMs = 30_000;

export async function announceReadiness(directory: string, hasPooler: () => boolean, log: (text: string) => void) {
  if (process.env.NOTIFY_SOCKET === undefined) return;
  const isReady = async () => hasPooler() && (await new HaproxyConsole(directory).worker()).pid > 0;
  if ((await waitUntil(timeoutMs, 50, isReady)).kind === "timed-out")
    log("stopped waiting for HAProxy and PgBouncer to start");
  execFile("systemd-notify", ["--ready"], (error) => error && log(`could not notify systemd: ${error.message}`));
}
