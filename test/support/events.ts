/** Reads a node's /events up to the end of the first state. */
export async function firstEvents(origin: string, headers: Record<string, string> = {}): Promise<string> {
  let events = "";
  for await (const chunk of (await fetch(`${origin}/events`, { headers })).body ?? []) {
    events += Buffer.from(chunk).toString();
    if (/event: state\n.*\n\n/.test(events)) break;
  }
  return events;
}
