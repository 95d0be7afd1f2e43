/** `backup list`. With --repo it needs no cluster. */

import { agentOf, type TargetFlags } from "../../../cli/options/options.js";
import { formatBytes, formatted, parseFormat, prettyTable, printable } from "../../../cli/output/formats.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { becomeServerUser } from "../../../cli/setup/host.js";
import type { Listing } from "../agent/access.js";
import { describeRunning, describeVerification } from "../state/view.js";
import { withRepository } from "../tasks/archive-files.js";
import { listingOf, readContents } from "../tasks/contents.js";
import { requireAnswer } from "../tasks/pgbackrest.js";
import { untilAnswered } from "./ask.js";
import { backupView } from "./jobs.js";
import { type RepositoryFlags, readSettings } from "./settings.js";

const columns = [
  { key: "label", title: "Backup" },
  { key: "type", title: "Type" },
  { key: "finished", title: "Finished" },
  { key: "postgresql", title: "Version", right: true },
  { key: "timeline", title: "TL", right: true },
  { key: "stop_lsn", title: "Stop LSN" },
  { key: "bytes", title: "Size", right: true },
  { key: "stored_bytes", title: "Stored", right: true },
];

export async function runList(flags: TargetFlags & RepositoryFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const settings = await readSettings(flags);
  // pgBackRest refuses root from 2.59 on, and NFS usually does too.
  if (settings !== null) becomeServerUser();
  const { listing, location, status } =
    settings === null
      ? await askCluster(flags)
      : {
          listing: await withRepository(settings, "/", async (repository) => {
            await requireAnswer(repository);
            return listingOf(await readContents(repository));
          }),
          location: settings.location,
          status: [],
        };
  const { backups, recoverable, warnings } = listing;
  for (const warning of warnings) terminal.note(printable(`warning: ${warning}`));
  const rows = backups.map((row) => ({
    ...row,
    bytes: formatBytes(row.bytes),
    stored_bytes: formatBytes(row.stored_bytes),
  }));
  const pretty = () =>
    [
      rows.length === 0
        ? printable(`there are no backups in ${location}`)
        : prettyTable(printable(`Backups in ${location}`), { columns, rows }, (_row, text) => text),
      ...recoverable.map(
        ({ timeline, from, until }) =>
          `Timeline ${timeline} can be restored from ${from} to its last commit before ${until}.`,
      ),
      ...(recoverable.length === 0
        ? []
        : ['To restore up to the last commit, use the target "latest" instead of a time.']),
      ...status.map(printable),
    ].join("\n");
  terminal.print(formatted(format, { location, ...listing }, [columns.map(({ key }) => key), backups], pretty));
}

async function askCluster(flags: TargetFlags): Promise<{ listing: Listing; location: string; status: string[] }> {
  const agent = await agentOf(flags);
  const { self, members, primary, backups } = await backupView(agent);
  const hasServer = members.some(({ id, role }) => id === self.id && (role === "primary" || role === "standby"));
  const listing = await untilAnswered((ticket) =>
    agent.call("listBackups", { node: hasServer ? self.name : primary, ticket }),
  );
  const status = [describeVerification(backups), ...describeRunning(backups)];
  return { listing, location: backups.location, status };
}
