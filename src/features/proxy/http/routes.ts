/** POST /pooler: the long poll of `pg_replica proxy follow`. It takes a pooler key, which permits nothing else. */

import { createHash } from "node:crypto";
import * as v from "valibot";
import { readBody } from "../../../http/body.js";
import type { RunCommand } from "../../../http/commands.js";
import { type HttpRequest, json, type Reply } from "../../../http/responses.js";

/** The command checks the other fields. */
const reportSchema = v.looseObject({
  name: v.pipe(v.string(), v.regex(/^[!-~]{1,100}$/)),
  revision: v.string(),
  state: v.picklist(["serving", "drained", "down"]),
  canWait: v.optional(v.boolean()),
});

const maxReportBytes = 32 * 1024;

export function poolerKeyDigest(key: string): string {
  return createHash("sha256").update(key).digest("hex");
}

export async function answerPooler(
  request: HttpRequest,
  { command }: { readonly command: RunCommand },
): Promise<Reply> {
  const key = request.headers.get("authorization")?.replace(/^Bearer +/i, "") ?? "";
  const report = await readBody(request, reportSchema, maxReportBytes);
  const sayUnchanged = report.canWait ? request.sendProcessing : undefined;
  const ofRequest = { digest: poolerKeyDigest(key), isPlain: !request.isEncrypted, sayUnchanged };
  const isTooOld = report.canWait === undefined;
  return json(200, await command("pooler", { ...report, ...ofRequest, isTooOld }));
}
