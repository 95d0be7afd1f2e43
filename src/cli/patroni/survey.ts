/** Reads everything that a move needs from a running Patroni node. Changes nothing. Runs as the server's user. */
import { readlinkSync } from "node:fs";
import { join, resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { patchDocument } from "../../control/config/input.js";
import { parseBoolean } from "../../control/config/parameters.js";
import { nodeConfig } from "../../control/state/config.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { CliError } from "../errors.js";
import { apiAccessOf, ask, type Member } from "./api.js";
import * as assess from "./assess.js";
import { type Conversion, convertPatroni } from "./convert.js";
import { inheritedVariables, readLocalConfig } from "./local-config.js";
import { readDynamicConfig, requireWriteAccess } from "./pause.js";
import { environmentOf, type PatroniProcess, storeWatchers } from "./process.js";
import { readServerFacts } from "./server-facts.js";
import { type Entry, parseSource } from "./source.js";
import { type ApiAccess, type Takeover, twoPrimariesHint } from "./takeover.js";

/** The node as Patroni runs it. */
export interface PatroniPlace {
  readonly pgdata: string;
  readonly bindir: string | undefined;
  readonly configFile: string;
  readonly address: string | undefined;
  readonly httpPort: number;
  readonly superuser: string;
  readonly set: Readonly<Record<string, string>>;
}

export interface Survey {
  readonly place: PatroniPlace;
  readonly takeover: Takeover;
}

/** Stands for the nodes that have moved, so that the conversion can tell this node's own settings from the shared ones. */
const movedNode = "pg_replica.moved";

const sourceOf = (name: string, value: object) => parseSource(name, Buffer.from(JSON.stringify(value, null, 1)));

/** @throws CliError if the node or its cluster cannot be moved */
export async function surveyPatroni({ pid, file }: PatroniProcess): Promise<Survey> {
  const environment = environmentOf(pid);
  const local = readLocalConfig(file, environment);
  const api = apiAccessOf(local);
  const dynamic = sourceOf("Patroni's dynamic configuration", await readDynamicConfig(api));
  assess.requireSupported(local, dynamic);
  const { members } = await ask(api, "/cluster");
  const self = members.find(({ name }) => name === local.at("name").value);
  if (self === undefined)
    throw new CliError("no-patroni", "Patroni does not list this node as a member", 'See "patronictl list".');
  const isPrimary = self.role === "leader";
  const listed = members.filter((member) => member !== self);
  // Synchronous standbys move first; see `requireTurn`.
  listed.sort((a, b) => Number(assess.isSynchronous(b)) - Number(assess.isSynchronous(a)));
  const stubs = [...listed, ...(isPrimary ? [] : [{ name: movedNode, tags: {} }])];
  const conversion = convertPatroni([
    dynamic,
    local,
    ...stubs.map(({ name, tags }) => sourceOf(`member ${name}`, { scope: local.at("scope").value, name, tags })),
  ]);
  const nodeIds = [...conversion.options.keys()];
  const own = { ...self, nodeId: nodeIds[0] ?? "" };
  const others = listed.map((member, at) => ({ ...member, nodeId: nodeIds[at + 1] ?? "" }));
  const place = placeOf(conversion.options.get(own.nodeId) ?? [], readlinkSync(`/proc/${pid}/cwd`));
  const { quorum: _, ...document } = conversion.document;
  const known = ({ name, nodeId, api_url, host, port, role }: assess.NamedMember) => ({
    name,
    nodeId,
    url: api_url,
    host,
    port,
    isPrimary: role === "leader",
  });
  const report = describeNode(conversion, local);
  const takeover: Takeover = {
    file,
    api,
    httpPort: place.httpPort,
    self: known(own),
    others: others.map(known),
    superuserDsn: "",
    variables: inheritedVariables(environment),
    document,
    ownRules: isPrimary ? {} : ownRulesOf(conversion, own.nodeId),
    synchronous: Object.fromEntries(
      dynamic.children().flatMap(({ key, value }) => (key.startsWith("synchronous_") ? [[key, value]] : [])),
    ),
    standIns: [],
    report,
    isPaused: false,
  };
  // The notes concern the whole cluster, of which a standby sees only the part that has not moved.
  if (!isPrimary) return { place, takeover: { ...takeover, report: { ...report, Review: [] } } };

  if (!isServerRunning(place.pgdata))
    throw new CliError("not-running", "Patroni's server is not running", 'Start it with "patronictl restart".');
  for (const { api_url } of others) await ask(api, "/patroni", api_url);
  await requireWriteAccess(api);
  const { dsn, facts } = await readServerFacts(local, place.pgdata, place.address ?? "");
  const cluster = { primary: own, standbys: others, document, server: facts };
  assess.requireMovable(cluster);
  const slots = assess.neededSlots(cluster);
  const raised = { postgresql: { parameters: { max_replication_slots: String(slots) } } };
  const isRaised = slots > Math.max(facts.maxSlots, 10);
  const { Review = [] } = report;
  return {
    place,
    takeover: {
      ...takeover,
      superuserDsn: dsn,
      document: isRaised ? patchDocument(document, raised) : document,
      standIns: assess.standInsOf(cluster),
      report: {
        ...assess.describeCluster(cluster),
        ...report,
        Review: [...Review, ...(isRaised ? [`max_replication_slots is raised to ${slots}.`] : [])],
      },
    },
  };
}

/** @param words the options that the conversion has made for `init` and `join` */
function placeOf(words: readonly string[], directory: string): PatroniPlace {
  const valuesOf = (option: string) => words.filter((_, at) => at % 2 === 1 && words[at - 1] === option);
  const [pgdata = "", bindir, configFile, dsn = "", httpPort = "8008"] = [
    "-D",
    "--bindir",
    "--config-file",
    "--advertise-dsn",
    "--http-port",
  ].map((option) => valuesOf(option)[0]);
  const settings = valuesOf("--set").map((text) => /^(.*?)=(.*)$/s.exec(text)?.slice(1) ?? []);
  return {
    pgdata: resolve(directory, pgdata),
    bindir,
    configFile: resolve(directory, configFile ?? join(pgdata, "postgresql.conf")),
    address: parseConninfo(dsn).get("host"),
    httpPort: Number(httpPort),
    superuser: parseConninfo(dsn).get("user") ?? "postgres",
    // The tags come with the cluster configuration, and a copy would outlast their removal from it.
    set: Object.fromEntries(settings.filter(([name]) => name !== "pg_replica.tags")),
  };
}

function ownRulesOf({ document }: Conversion, nodeId: string): Takeover["ownRules"] {
  const [own, shared] = [nodeConfig(document, nodeId), nodeConfig(document, movedNode)];
  const kinds = (["pg_hba", "pg_ident"] as const).filter((kind) => !isDeepStrictEqual(own[kind], shared[kind]));
  return Object.fromEntries(kinds.map((kind) => [kind, [...own[kind]]]));
}

function describeNode(conversion: Conversion, local: Entry): Record<string, string[]> {
  const registers = parseBoolean(String(local.at("consul.register_service").value)) === true;
  return {
    ...assess.describeConversion(conversion),
    "Watches the DCS": [
      ...storeWatchers().map(
        (name) => `${name} runs here; if it reads the leader key, first point it at the HTTP health checks`,
      ),
      ...(registers ? ["Consul's service for this node ends with Patroni; register it with an HTTP check first"] : []),
    ],
  };
}

/**
 * The primary moves first, and then the synchronous standbys: Patroni goes on answering /sync for them, but commits stop
 * waiting for them once members can take over.
 * @throws CliError
 */
export async function requireTurn(api: ApiAccess, name: string): Promise<void> {
  const { members } = await ask(api, "/cluster");
  const leader = members.find(({ role }) => role === "leader");
  if (leader !== undefined && (await runsPatroni(api, leader))) {
    const hint = `Move it first, and use the token that it prints. ${twoPrimariesHint}`;
    throw new CliError("not-movable", `Patroni still runs the primary "${leader.name}"`, hint);
  }
  const synchronous = members.filter(assess.isSynchronous);
  if (synchronous.some((member) => member.name === name)) return;
  for (const member of synchronous) {
    if (!(await runsPatroni(api, member))) continue;
    const message = `the synchronous standby "${member.name}" must move before this node`;
    throw new CliError("not-movable", message, `Run this command on "${member.name}", and then here again.`);
  }
}

/** Patroni lists a member that has moved until its key expires. */
function runsPatroni(api: ApiAccess, { api_url }: Member): Promise<boolean> {
  return ask(api, "/patroni", api_url).then(
    ({ raft }) => raft === undefined,
    () => false,
  );
}
