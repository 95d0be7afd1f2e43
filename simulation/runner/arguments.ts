/** Argument handling for the simulator and the zoo. */
export class UsageError extends Error {
  override readonly name = "UsageError";
}

export function integer(option: string, text: string, low: number, high = 2 ** 32 - 1): number {
  const value = Number(text);
  if (/^\d+$/.test(text) && value >= low && value <= high) return value;
  throw new UsageError(`${option} must be an integer from ${low} to ${high}, not "${text}"`);
}

/** Exits with status 1 if `main` returns false, and with status 2 for invalid arguments. */
export async function runProgram(usage: string, main: () => Promise<boolean>): Promise<void> {
  if (process.argv.includes("--help")) return console.log(usage);
  try {
    process.exitCode = (await main()) ? 0 : 1;
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    if (!(error instanceof UsageError || code?.startsWith("ERR_PARSE_ARGS"))) throw error;
    console.error(`${message}\n${usage}`);
    process.exitCode = 2;
  }
}
