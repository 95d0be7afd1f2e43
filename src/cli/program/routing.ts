/** Commands that configure proxies for the cluster. */
import type { Command } from "commander";
import type { TargetOptions } from "../client/agent-client.js";
import { withTarget } from "../options/options.js";
import { wholeNumber } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";
import type { HaproxyOptions } from "../routing/haproxy.js";

export function addRoutingCommands(program: Command, terminal: Terminal): void {
  withTarget(program.command("haproxy").description("print an HAProxy configuration for this cluster"))
    .option(
      "--bind <address>",
      "address on which HAProxy listens; its clients get the access of HAProxy's host",
      "127.0.0.1",
    )
    .option("--port <port>", "port for connections to the primary", wholeNumber(1, 65535), 5000)
    .option("--replica-port <port>", "port for connections to the standbys", wholeNumber(1, 65535), 5001)
    .option("--cacert <file>", "CA certificate for HTTPS health checks, as a path on the HAProxy host")
    .option("--dns", "have HAProxy follow the nodes' host names in DNS, which must know them without a search domain")
    .action(async (flags: TargetOptions & HaproxyOptions) =>
      (await import("../routing/haproxy.js")).runHaproxy(flags, flags, terminal),
    );
}
