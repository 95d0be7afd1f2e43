/** Commands that configure proxies for the cluster. */
import type { Command } from "commander";
import type { GenerateOptions } from "../../features/pooler/cli/generate.js";
import type { TargetOptions } from "../client/agent-client.js";
import type { Terminal } from "../output/terminal.js";
import type { HaproxyOptions } from "../routing/haproxy.js";
import { agentOf, withTarget } from "./options.js";
import { collectList, keywordOption, seconds, wholeNumber } from "./values.js";

export function addRoutingCommands(program: Command, terminal: Terminal): void {
  withTarget(program.command("haproxy").description("print an HAProxy configuration for this cluster"))
    .option("--bind <address>", "address on which HAProxy listens", "*")
    .option("--port <port>", "port for connections to the primary", wholeNumber(1, 65535), 5000)
    .option("--replica-port <port>", "port for connections to the standbys", wholeNumber(1, 65535), 5001)
    .option("--cacert <file>", "CA certificate for HTTPS health checks, as a path on the HAProxy host")
    .addHelpText("after", "\nExample: pg_replica haproxy > /etc/haproxy/haproxy.cfg && systemctl reload haproxy")
    .action(async (flags: TargetOptions & HaproxyOptions) =>
      (await import("../routing/haproxy.js")).runHaproxy(flags, flags, terminal),
    );
  addPgbouncerCommands(
    program.command("pgbouncer").description("set up a PgBouncer that hides switchovers from clients"),
    terminal,
  );
}

function addPgbouncerCommands(pgbouncer: Command, terminal: Terminal): void {
  withTarget(pgbouncer.command("generate", { isDefault: true }))
    .description("write the configuration and systemd units (default)")
    .requiredOption("--directory <directory>", "directory for the pooler's files")
    .requiredOption("-U, --user <roles...>", "roles that may connect through the pooler", collectList)
    .option("--bind <address>", "address on which PgBouncer listens", (text) => collectList(text).join(), "127.0.0.1")
    .option("--port <port>", "port on which PgBouncer listens", wholeNumber(1, 65535), 6432)
    .addOption(keywordOption("--pool-mode <mode>", "pooling mode", ["transaction", "session"]))
    .option(
      "--socket-timeout <seconds>",
      "give up on a silent client or server after this time, even if it is only slow (default: never)",
      seconds(0, 32_767),
    )
    .option("--cert <file>", "certificate that PgBouncer shows to clients (default: self-signed)")
    .option("--key <file>", "private key for --cert")
    .option("--server-ca <file>", "require TLS to PostgreSQL, and verify the servers with this CA certificate")
    .option("--cacert <file>", "CA certificate of the nodes' HTTPS endpoints")
    .action(async (flags: TargetOptions & GenerateOptions) =>
      (await import("../../features/pooler/cli/generate.js")).runGenerate(await agentOf(flags), flags, terminal),
    );
  pgbouncer
    .command("follow")
    .description("keep the PgBouncer on this host pointed at the primary; runs until stopped")
    .requiredOption("--directory <directory>", "directory with the pooler's files")
    .action(async ({ directory }: { readonly directory: string }) =>
      (await import("../../features/pooler/cli/follow.js")).runFollow(directory, terminal),
    );
  withTarget(
    pgbouncer.command("revoke <id>").description("revoke a pooler key, and end the access of its poolers"),
  ).action(async (id: string, flags: TargetOptions) =>
    terminal.print(await (await agentOf(flags)).call("revokePooler", { id })),
  );
  pgbouncer.addHelpText(
    "after",
    '\nFor the options, run "pg_replica pgbouncer generate --help".' +
      "\nExample: pg_replica pgbouncer --directory /var/lib/postgresql/pooler --user app",
  );
}
