/** The commands `secure` and `rotate`. */

import { Argument, type Command, Option } from "commander";
import { credentialFiles } from "../../../agent/adapters/provisioning/files.js";
import { CliError } from "../../../cli/errors.js";
import { agentOf, changeOf, type TimedFlags, withChange, withTarget } from "../../../cli/options/options.js";
import { seconds } from "../../../cli/options/values.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import type { CliPart } from "../../feature.js";
import { credentials, rotationTimeoutSeconds } from "../state/names.js";

export const cli: CliPart = {
  commands: {
    operations(program, terminal) {
      addSecureCommand(program, terminal);
      addRotateCommand(program, terminal);
    },
  },
  examples: {
    secure: ["setup/security.md#securing-an-existing-cluster", "pg_replica secure --dry-run"],
    rotate: ["operating/credentials.md", "pg_replica rotate all"],
  },
  // Not a warning, because an operator may have chosen to manage the credentials.
  doctor({ members, self }) {
    if (members.every(({ role, dsn }) => role === "witness" || dsn.includes(credentialFiles.passwords)))
      return undefined;
    const lacks = [
      ...(self.certificateEndMs === null ? ["TLS between the agents"] : []),
      "join tokens",
      "certificate renewal",
      "rotation",
    ];
    const list = lacks.join(", ").replace(/, (?!.*, )/, " and ");
    return { data: { lacks }, lines: [`The cluster lacks ${list}. To add them while it runs: pg_replica secure`] };
  },
  hasStaleCredentials: ({ credentials }, node) => credentials?.leftOut.includes(node) === true,
  afterRemoval: async (...args) => (await import("./removal.js")).revokeCredentials(...args),
};

interface RotateFlags extends TimedFlags {
  readonly skip?: readonly string[];
  readonly force?: boolean;
  readonly confirm?: boolean;
  readonly dismiss?: boolean;
}

function addSecureCommand(program: Command, terminal: Terminal): void {
  const secure = program.command("secure").description("add TLS, join tokens and rotation to a running cluster");
  withChange(withTarget(secure))
    .option("--timeout <seconds>", "how long a step may wait for a node", seconds(1, 3600), rotationTimeoutSeconds)
    .action(async (flags: TimedFlags) => {
      if (flags.host !== undefined)
        throw new CliError("bad-usage", "secure changes the credentials that --host uses", "Run it on a node.");
      const { runSecure } = await import("./secure.js");
      await runSecure(await agentOf(flags), flags.timeout * 1000, changeOf(flags), terminal);
    });
}

function addRotateCommand(program: Command, terminal: Terminal): void {
  const rotate = program.command("rotate").description("replace the cluster secret, the database passwords or the CA");
  withChange(withTarget(rotate))
    .addArgument(new Argument("[credential...]", "what to replace").choices([...credentials, "all"]))
    .option(
      "--skip <nodes>",
      "leave out these nodes that are down, separated by commas; each later needs a join token",
      nodeList,
    )
    .option("--force", "replace the passwords even if other programs are logged in with them")
    .option("--confirm", "confirm that clients trust the new CA; when starting a rotation, skip the wait for clients")
    .addOption(
      new Option("--dismiss", "replace nothing, and end doctor's warnings").conflicts(["skip", "force", "confirm"]),
    )
    .option("--timeout <seconds>", "how long a step may wait for a node", seconds(1, 3600), rotationTimeoutSeconds)
    .action(async (names: string[], flags: RotateFlags) => {
      const { checkUsage, runRotate } = await import("./rotate.js");
      const options = {
        ...changeOf(flags),
        credentials: credentials.filter((credential) => names.includes(credential) || names.includes("all")),
        skip: flags.skip ?? [],
        force: flags.force === true,
        isConfirmed: flags.confirm === true,
        dismiss: flags.dismiss === true,
        timeoutMs: flags.timeout * 1000,
      };
      checkUsage(options);
      await runRotate(await agentOf(flags), options, terminal);
    });
}

function nodeList(text: string, earlier: readonly string[] = []): string[] {
  return [...earlier, ...text.split(",").map((name) => name.trim())];
}
