/**
 * GET, PATCH and PUT /config. Parameters such as archive_command run programs, so changing the configuration and reading its
 * secrets need a token of their own. The ordinary token and client certificates can only pause and resume here.
 */

import * as v from "valibot";
import { ConfigError } from "../control/config/input.js";
import { parseBoolean } from "../control/config/parameters.js";
import { type ConfigDocument, maxDocumentBytes } from "../control/state/config.js";
import type { NodeView } from "../control/view/node-view.js";
import { anonymousDocument } from "./anonymous/config.js";
import { anonymousView } from "./anonymous/view.js";
import { authorize, type TokenSource } from "./auth.js";
import { readBody } from "./body.js";
import type { RunCommand } from "./commands.js";
import { BodyError } from "./errors.js";
import { fromPatroni, toPatroni } from "./patroni-config.js";
import { type HttpRequest, json, type Reply, type RequestHead } from "./responses.js";

export interface ConfigOptions {
  readonly view: () => NodeView;
  /** From pg_replica.http_config_token_file. */
  readonly configToken?: TokenSource;
  readonly command: RunCommand;
}

interface Versioned {
  readonly version: number;
  readonly document: ConfigDocument;
}

/** Leaves room for indentation. */
const maxBodyBytes = 2 * maxDocumentBytes;
const maxAttempts = 5;

export async function hasConfigToken(
  request: RequestHead,
  options: Pick<ConfigOptions, "configToken"> | null | undefined,
): Promise<boolean> {
  const header = request.headers.get("authorization");
  if (header === null || options?.configToken === undefined) return false;
  return (await authorize({ header, hasCertificate: false }, options.configToken)) === null;
}

export async function getConfig(
  options: ConfigOptions,
  reader: "privileged" | "authenticated" | "anonymous",
): Promise<Reply> {
  const current = await read(options, reader === "privileged");
  if (reader !== "anonymous") return respond(options.view(), current);
  return respond(anonymousView(options.view()), current, anonymousDocument(current.document));
}

/** Handles PATCH and PUT. Unless the body has `pause`, automatic failover stays as it is. */
export async function writeConfig(request: HttpRequest, options: ConfigOptions): Promise<Reply> {
  const { pause, ...body } = await readBody(request, v.record(v.string(), v.unknown()), maxBodyBytes);
  const paused = pause === undefined ? undefined : parseBoolean(String(pause ?? false));
  if (paused === null) throw new BodyError(400, 'field "pause" must be true or false');
  const hasChanges = Object.keys(body).length > 0;
  // A PUT whose body went missing must not erase the configuration.
  if (!hasChanges && paused === undefined) throw new BodyError(400, "the request body is empty");
  const isPrivileged = await hasConfigToken(request, options);
  let changed: Changed | undefined;
  if (hasChanges || request.method === "PUT") {
    if (!isPrivileged) {
      const hint = 'Send the token in pg_replica.http_config_token_file, or use "pg_replica config".';
      return json(403, {
        error: "not-privileged",
        message: "changing the configuration requires the configuration token",
        hint,
      });
    }
    try {
      changed = await change(request, body, options);
    } catch (error) {
      if (!(error instanceof ConfigError)) throw error;
      return json(400, { error: "invalid-config", message: error.message, hint: error.hint });
    }
  }
  if (paused !== undefined) await options.command(paused ? "pause" : "resume", {});
  const view = options.view();
  return respond({ ...view, paused: paused ?? view.paused }, changed ?? (await read(options, isPrivileged)));
}

interface Changed extends Versioned {
  readonly warnings?: readonly string[] | undefined;
}

/** Without If-Match, the request is evaluated again if another change commits first. */
async function change(request: HttpRequest, body: Record<string, unknown>, options: ConfigOptions): Promise<Changed> {
  const expected = expectedVersion(request.headers.get("if-match") ?? "*");
  for (let attempt = 1; ; attempt++) {
    const current = await read(options, true);
    if (expected !== undefined && expected !== current.version) {
      throw new BodyError(412, `the configuration is at version ${current.version}, not ${expected}`);
    }
    const isPatch = request.method === "PATCH";
    const document = fromPatroni(body, isPatch, options.view(), current.document);
    try {
      const { version, warnings } = (await options.command("configChange", {
        document,
        is_patched: isPatch,
        base: current.version,
      })) as Changed;
      return { version, document, warnings };
    } catch (error) {
      const isConflict = error instanceof Error && "code" in error && error.code === "config-conflict";
      if (!isConflict || attempt === maxAttempts) throw error;
    }
  }
}

function expectedVersion(header: string): number | undefined {
  if (header === "*") return undefined;
  const [, version] = /^(?:W\/)?"?(\d{1,15})"?$/.exec(header) ?? [];
  if (version === undefined) throw new BodyError(400, "If-Match must be the ETag of GET /config");
  return Number(version);
}

async function read({ view, command }: ConfigOptions, withSecrets: boolean): Promise<Versioned> {
  if (view().configVersion === undefined) return { version: 0, document: {} };
  return (await command(withSecrets ? "configGet" : "publicConfig", {})) as Versioned;
}

/** The body must remain a valid request, so warnings go into a header. Clients limit the size of that. */
function respond(view: NodeView, { version, document, warnings = [] }: Changed, shown = document): Reply {
  const values = warnings
    .slice(0, 8)
    .map((text) => `299 - ${JSON.stringify(text.slice(0, 700).replace(/[^ -~]/g, "?"))}`);
  const headers = { ETag: `"${version}"`, ...(values.length > 0 && { Warning: values.join(", ") }) };
  return json(200, toPatroni(view, document, version, shown), headers);
}
