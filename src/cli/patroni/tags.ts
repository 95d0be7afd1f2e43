/** Converts a Patroni node's tags to the items of pg_replica.tags. */
import { parseBoolean } from "../../control/config/parameters.js";
import { parsed, wholeNumber } from "./parsed.js";
import type { Entry } from "./source.js";
import { nostreamReason, syncPriorityReason } from "./unmapped.js";

const flags = ["nofailover", "nosync", "noloadbalance"];
const builtIn = [...flags, "failover_priority", "sync_priority", "nostream", "clonefrom", "replicatefrom"];
/** As in the extension's `parse_tags`, which rejects any other. */
const customTag = /^tag_[a-z0-9]\w{0,62}=[a-z0-9][\w.:/-]{0,62}$/i;
const maxCustomTags = 16;

export function tagsOf(section: Entry, notes: string[]): string[] {
  const flag = (tag: string) => parsed(section.at(tag), parseBoolean);
  const syncPriority = priorityOf(section, "sync_priority", "nosync");
  // The default of 1 ranks nothing by itself.
  if (syncPriority !== null && syncPriority > 1) section.at("sync_priority").reject(syncPriorityReason);
  const isArchiveOnly = flag("nostream");
  if (isArchiveOnly) section.at("nostream").reject(nostreamReason);
  // Patroni's commits never wait for either kind of node.
  const isNeverSync = isArchiveOnly || (syncPriority !== null && syncPriority <= 0);
  const tags = flags.filter((tag) => flag(tag) || (tag === "nosync" && isNeverSync));
  const priority = priorityOf(section, "failover_priority", "nofailover");
  if (priority !== null) {
    tags.push(`failover_priority=${priority > 0 ? priority + 99 : 0}`);
    if (priority > 0) notes.push("failover_priority was raised by 99, because its default is 100 instead of 1.");
  }
  // A tag that is switched off has no effect to lose.
  for (const tag of section.children()) if (tag.value === "off") tag.use();
  return [...tags, ...customTags(section)];
}

/** A priority of 0 or less means the same as `flag`. If the two contradict each other, Patroni follows the flag. */
function priorityOf(tags: Entry, name: string, flag: string): number | null {
  const priority = parsed(tags.at(name), wholeNumber);
  const isExcluded = parsed(tags.at(flag), parseBoolean);
  if (priority === null || isExcluded === null || isExcluded === priority <= 0) return priority;
  tags.at(name).reject(`Patroni ignores it, because it contradicts ${flag}`);
  return null;
}

function customTags(section: Entry): string[] {
  const tags: string[] = [];
  for (const entry of section.children().filter(({ key }) => !builtIn.includes(key))) {
    const text = entry.text();
    if (text === undefined) continue;
    // A health check spells a Boolean as "true" or "false".
    const tag = `tag_${entry.key}=${text === "on" || text === "off" ? text === "on" : text}`;
    if (!customTag.test(tag)) entry.reject('a custom tag has letters, digits and "_", and its value also ".:/-"');
    else if (tags.length === maxCustomTags) entry.reject(`a node can have only ${maxCustomTags} custom tags`);
    else tags.push(tag);
  }
  return tags;
}
