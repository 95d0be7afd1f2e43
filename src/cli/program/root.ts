/** What each command keeps of root's rights. A command that needs root for some of its steps limits the others itself. */
import { existsSync, openSync, readdirSync } from "node:fs";
import { resolve } from "node:path";
import type { Command } from "commander";
import { setRootOpener } from "../../storage/limited-read.js";
import { becomeOwnerOf, followSafely } from "../privileges/root.js";
import { becomeServerUser, serverAccount } from "../setup/host.js";
import { createServerDirectory } from "../setup/server-directory.js";

/** These work only on the node in -D, so root runs them as its owner. */
const ownerCommands = ["prepare", "supervise", "force-quorum", "confirm-move", "config check"];
/** These must never block on a file. */
const agentCommands = ["agent", "stand-in", "witness"];

/** Call as root, after the hooks that fill in the machine's defaults have been added. */
export function limitRoot(program: Command): void {
  program.hook("preSubcommand", (_, command) => {
    if (agentCommands.includes(command.name())) return;
    setRootOpener((path) => followSafely(path, (name) => openSync(name, "r")));
    command.hook("preAction", (_, leaf) => {
      const name = leaf === command ? command.name() : `${command.name()} ${leaf.name()}`;
      const { pgdata, directory } = leaf.opts<{ pgdata?: string; directory?: string }>();
      if (ownerCommands.includes(name) && pgdata) becomeOwnerOf(pgdata);
      if (name === "demo") handOverDemo(directory);
    });
  });
}

/** The demo refuses a directory that has files, which must therefore keep its owner. */
function handOverDemo(directory: string | undefined): void {
  if (directory !== undefined && (!existsSync(directory) || readdirSync(directory).length === 0))
    createServerDirectory(resolve(directory), 0o700, serverAccount());
  becomeServerUser();
}
