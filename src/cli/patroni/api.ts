/** A client for Patroni's REST API, with the credentials that patronictl would use. */
import { once } from "node:events";
import { request as httpRequest, type IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";
import { rootCertificates } from "node:tls";
import * as v from "valibot";
import { parseBoolean } from "../../control/config/parameters.js";
import { readStream, readTextSync } from "../../storage/limited-read.js";
import { CliError, describeError, exitCodes } from "../errors.js";
import type { Entry } from "./source.js";
import type { ApiAccess } from "./takeover.js";

const memberSchema = v.object({
  name: v.string(),
  role: v.string(),
  state: v.string(),
  api_url: v.string(),
  host: v.optional(v.string()),
  port: v.optional(v.number()),
  pending_restart: v.optional(v.boolean()),
  tags: v.optional(v.record(v.string(), v.unknown()), {}),
});
export type Member = v.InferOutput<typeof memberSchema>;

const answers = {
  "/config": v.looseObject({ postgresql: v.nullish(v.looseObject({ pre_promote: v.nullish(v.string()) })) }),
  "/cluster": v.object({ members: v.array(memberSchema) }),
  // Only pg_replica's answer has `raft`.
  "/patroni": v.object({ role: v.optional(v.string()), pause: v.optional(v.boolean()), raft: v.optional(v.unknown()) }),
};

const timeoutMs = 10_000;

export function apiAccessOf(config: Entry): ApiAccess {
  // These keys are only read. The conversion decides whether they are kept.
  const first = (...paths: string[]) =>
    paths.map((path) => config.at(path).value).find((value) => typeof value === "string");
  const authentication = ["ctl", "restapi"].find((section) => config.at(`${section}.authentication`).exists);
  const login = ["username", "password"].map((key) => first(`${authentication}.authentication.${key}`));
  const identity = config.at("ctl.certfile").exists ? "ctl" : "restapi";
  return {
    url: `${first("restapi.certfile") ? "https" : "http"}://${first("restapi.connect_address", "restapi.listen")}`,
    auth: authentication ? login.join(":") : first("ctl.auth", "restapi.auth"),
    isInsecure: parseBoolean(first("ctl.insecure") ?? "") === true,
    caFile: first("ctl.cacert", "restapi.cafile"),
    certFile: first(`${identity}.certfile`),
    keyFile: first(`${identity}.keyfile`, `${identity}.certfile`),
    keyPassword: first(`${identity}.keyfile_password`),
  };
}

/** @param url any URL of the member to ask @throws CliError */
export async function ask<Path extends keyof typeof answers>(
  access: ApiAccess,
  path: Path,
  url = access.url,
): Promise<v.InferOutput<(typeof answers)[Path]>> {
  return send(access, "GET", new URL(path, url), answers[path]);
}

/** The change is stored in the DCS, so it outlasts every Patroni process. @throws CliError */
export async function patchConfig(access: ApiAccess, patch: object): Promise<void> {
  await send(access, "PATCH", new URL("/config", access.url), v.unknown(), JSON.stringify(patch));
}

async function send<Schema extends v.GenericSchema>(
  access: ApiAccess,
  method: string,
  url: URL,
  schema: Schema,
  body?: string,
): Promise<v.InferOutput<Schema>> {
  const signal = AbortSignal.timeout(timeoutMs);
  try {
    const options = { method, auth: access.auth, agent: false, signal };
    const request =
      url.protocol === "https:" ? httpsRequest(url, { ...options, ...tlsOptions(access) }) : httpRequest(url, options);
    const [response] = (await once(request.end(body), "response")) as [IncomingMessage];
    const text = String(await readStream(response, url.href));
    if (response.statusCode !== 200) throw new Error(`it answered with status ${response.statusCode}`);
    return v.parse(schema, JSON.parse(text));
  } catch (error) {
    const cause = signal.aborted ? `it did not answer within ${timeoutMs / 1000} s` : describeError(error);
    const message = `request "${method} ${url.href}" to Patroni failed: ${cause}`;
    const hint =
      "Check that Patroni and its DCS are running, that the ctl section of its file has the credentials for the REST API, and that restapi.allowlist admits this machine.";
    throw new CliError("no-patroni", message, hint, exitCodes.failed);
  }
}

function tlsOptions({ isInsecure, caFile, certFile, keyFile, keyPassword }: ApiAccess) {
  const [ca, cert, key] = [caFile, certFile, keyFile].map((file) => file && readTextSync(file));
  // Without a CA, the members may share this node's self-signed certificate.
  const trusted = ca ?? [...rootCertificates, ...(cert ? [cert] : [])];
  return { rejectUnauthorized: !isInsecure, ca: trusted, cert, key, passphrase: keyPassword };
}
