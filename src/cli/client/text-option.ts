/** Reads a text file that an option names. */
import { decodeText } from "../../control/values/text.js";
import { isMissing } from "../../storage/durable-file.js";
import { readBytes } from "../../storage/limited-read.js";
import { CliError, describeError } from "../errors.js";

/** @throws CliError */
export async function readTextOption(file: string, option: string): Promise<string> {
  const unreadable = (cause: string, hint = "") =>
    new CliError("unreadable", `could not read file "${file}" (${option}): ${cause}`, hint);
  const bytes = await readBytes(file).catch((error: unknown) => {
    throw unreadable(isMissing(error) ? "it does not exist" : describeError(error));
  });
  const text = decodeText(bytes);
  if (text === null) throw unreadable("it is not valid UTF-8", "Convert it, for example with iconv.");
  return text;
}
