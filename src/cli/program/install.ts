/** Commands for installing and packaging pg_replica itself. */
import { type Command, Option } from "commander";
import type { InstallFlags } from "../install/install-extension.js";
import type { Terminal } from "../output/terminal.js";

export function addInstallCommands(program: Command, terminal: Terminal): void {
  program
    .command("install-extension")
    .description("build the extension and install it into PostgreSQL, after npm install")
    .addOption(new Option("--pg-config <file>", "pg_config of the server to install into").env("PG_CONFIG"))
    .option("--units", "also install the systemd units")
    .option("--dry-run", "only check the prerequisites and print the plan")
    .action(async (flags: InstallFlags) =>
      (await import("../install/install-extension.js")).installExtension(flags, terminal),
    );
  program
    .command("man", { hidden: true })
    .description("print the manual page in roff format")
    .action(async () => terminal.print((await import("../install/man-page.js")).manPage(program)));
}
