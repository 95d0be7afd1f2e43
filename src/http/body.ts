/** Reads and validates the JSON body of a request. */
import * as v from "valibot";
import { decodeText } from "../control/values/text.js";
import { BodyError } from "./errors.js";
import type { HttpRequest } from "./responses.js";

const defaultMaxBytes = 8 * 1024;
const bodyTimeoutMs = 5_000;

/** A Boolean that defaults to false. Templates often produce "true" or "yes", which Patroni accepts. */
export const flagField = v.pipe(
  v.nullish(v.union([v.boolean(), v.string(), v.number()], "true or false"), false),
  v.transform((value) => String(value).toLowerCase()),
  v.regex(/^(?:true|false|on|off|yes|no|1|0|)$/, "true or false"),
  v.transform((text) => ["true", "on", "yes", "1"].includes(text)),
);

/** An optional string. As in Patroni, an empty one counts as absent. */
export const textField = v.pipe(
  v.nullish(v.string(), ""),
  v.transform((text) => text.trim() || undefined),
);

/**
 * An empty body counts as an empty object. A custom message in the schema must complete "field x must be ...".
 * @throws BodyError
 */
export async function readBody<T extends v.GenericSchema>(
  request: HttpRequest,
  schema: T,
  maxBodyBytes = defaultMaxBytes,
): Promise<v.InferOutput<T>> {
  const text = await readText(request, maxBodyBytes);
  let parsed: unknown;
  try {
    parsed = text.trim() === "" ? {} : JSON.parse(text);
  } catch {
    throw new BodyError(400, `the request body is not valid JSON${syntaxAdvice(text)}`);
  }
  if (parsed === null || typeof parsed !== "object" || Array.isArray(parsed)) {
    throw new BodyError(400, "the request body must be a JSON object");
  }
  const result = v.safeParse(schema, parsed, { message: expectation });
  if (result.success) return result.output;
  // A misspelled field is also reported as a missing one, which would hide the cause.
  throw new BodyError(400, describeIssue(result.issues.find(isUnknownField) ?? result.issues[0], schema));
}

function syntaxAdvice(text: string): string {
  if (/^\w+=/.test(text)) return "; form data is not accepted";
  if (/^\s*'?\{\s*['\w\u201c]/.test(text))
    return "; put names and strings in double quotes, and check the shell's quoting";
  return /,\s*[}\]]\s*$/.test(text) ? "; remove the trailing comma" : "";
}

type Issue = v.BaseIssue<unknown>;

const typeNames: Readonly<Record<string, string>> = {
  string: "a string",
  number: "a number",
  boolean: "true or false",
  Object: "an object",
  Array: "an array",
};

function expectation({ kind, expected }: Issue): string {
  if (kind !== "schema" || expected === null) return "";
  const alternatives = expected.replace(/^\(|\)$/g, "").split(" | ");
  return alternatives.map((name) => typeNames[name] ?? name).join(" or ");
}

function isUnknownField({ expected }: Issue): boolean {
  return expected === "never";
}

/** Never repeats a value, because it could be a secret. */
function describeIssue(issue: Issue, schema: v.GenericSchema): string {
  const field = `field "${(v.getDotPath(issue) ?? "").slice(0, 80)}"`;
  if (isUnknownField(issue)) {
    if (!("entries" in schema) || issue.path?.length !== 1) return `unrecognized ${field}`;
    return `unrecognized ${field}; this request takes ${Object.keys(schema.entries ?? {}).join(", ") || "no fields"}`;
  }
  if (issue.input === undefined) return `${field} is required`;
  return issue.message === "" ? `invalid value for ${field}` : `${field} must be ${issue.message}`;
}

async function readText({ headers, body }: HttpRequest, maxBodyBytes: number): Promise<string> {
  if (Number(headers.get("content-length") ?? 0) > maxBodyBytes) throw tooLarge(maxBodyBytes);
  const chunks: Uint8Array[] = [];
  let size = 0;
  await new Promise<void>((resolve, reject) => {
    const end = (error?: BodyError) => {
      clearTimeout(timer);
      body.off("readable", take).off("close", take).resume();
      if (error === undefined) resolve();
      else reject(error);
    };
    // A complete request counts even if its client has not waited for the reply.
    const take = () => {
      for (let chunk = body.read(); chunk !== null; chunk = body.read()) {
        size += chunk.length;
        if (size > maxBodyBytes) return end(tooLarge(maxBodyBytes));
        chunks.push(chunk);
      }
      if (body.complete) end();
      else if (body.destroyed) end(new BodyError(400, "the request body is incomplete"));
    };
    const timer = setTimeout(
      () => end(new BodyError(408, `the request body did not arrive within ${bodyTimeoutMs} ms`)),
      bodyTimeoutMs,
    );
    body.on("readable", take).on("close", take);
    take();
  });
  return decode(Buffer.concat(chunks));
}

function decode(bytes: Uint8Array): string {
  const text = decodeText(bytes);
  if (text === null) throw new BodyError(400, "the request body is not valid UTF-8");
  return text;
}

function tooLarge(maxBodyBytes: number): BodyError {
  return new BodyError(413, `the request body exceeds ${maxBodyBytes} bytes`);
}
