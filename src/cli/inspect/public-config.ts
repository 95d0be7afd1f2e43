/**
 * Renders configuration files for a report. Only what is known to be harmless is kept, because a comment, a misspelled name or
 * a damaged line can hold a secret as well as a setting can. Line numbers do not change.
 */
import { isSensitive } from "../../control/config/secrets.js";
import { formatConninfo, parseConninfo } from "../../postgres/client/conninfo.js";
import { disabledPrefix, keptSuffix } from "../../postgres/config/rejected-lines.js";
import { isInclude } from "../../postgres/config/tree.js";
import { directiveOfLine, quoteSetting, toRaw } from "../../postgres/formats/config-file.js";
import { removed } from "./redact.js";

const publicConnectionOptions =
  /^(host(addr)?|port|user|dbname|passfile|service|application_name|ssl(mode|cert|key|rootcert|crl)|channel_binding|gssencmode|require_auth|target_session_attrs|keepalives\w*|\w+_timeout)$/;
const publicAuthOptions = /^(map|clientcert|clientname)=\w[\w-]*$/;
const blankOrComment = /^\s*(#|$)/;

/** @param isParameter true for the lower-case names that PostgreSQL or pg_replica defines */
export function publicSettings(text: string, isParameter: (name: string) => boolean): string {
  const render = (line: string): string => {
    if (line.startsWith(disabledPrefix)) return disabledPrefix + render(line.slice(disabledPrefix.length));
    if (blankOrComment.test(line)) return "";
    const directive = directiveOfLine(toRaw(line));
    if (directive === null) return removed;
    const { name, value } = directive;
    const isKnown = isInclude(name) || isParameter(name);
    if (!isKnown && !/^\s*[\w.]+\s*=\s*[^\s=]/.test(line)) return removed;
    const shown = isKnown || name.includes(".") ? publicValue(name, value, isKnown) : null;
    return `${name} = ${shown === null ? removed : quoteSetting(shown)}${line.endsWith(keptSuffix) ? keptSuffix : ""}`;
  };
  return text.split("\n").map(render).join("\n");
}

function publicValue(name: string, value: string, isKnown: boolean): string | null {
  if (value === "") return value;
  if (isKnown && /_(conninfo|dsn)$/.test(name)) return publicConninfo(value);
  return isSensitive(name, value) || (!isKnown && name.startsWith("pg_replica.")) ? null : value;
}

function publicConninfo(dsn: string): string | null {
  try {
    const options = [...parseConninfo(dsn)];
    return formatConninfo(
      new Map(options.map(([key, value]) => [key, publicConnectionOptions.test(key) ? value : removed])),
    );
  } catch {
    return null;
  }
}

/** For pg_hba.conf. A rule is cut off at its first option that may be a secret. */
export function publicRules(text: string): string {
  let isCutOff = false;
  const render = (line: string): string => {
    const isContinuation = isCutOff;
    isCutOff = /\\\r?$/.test(line);
    if (isContinuation) return removed;
    if (blankOrComment.test(line)) return "";
    if (!/^\s*(local|host\w*|include\w*)\s/.test(line)) return removed;
    const words = line.replace(/#.*/s, "").trim().split(/\s+/);
    const isOption = (word: string) => /=|^(ldap|radius)\w/i.test(word) && !publicAuthOptions.test(word);
    const first = words.findIndex(isOption);
    return (first < 0 ? words : [...words.slice(0, first), removed]).join(" ");
  };
  return text.split("\n").map(render).join("\n");
}

/** For pg_ident.conf, whose entries hold only names. */
export function publicMappings(text: string): string {
  return text.replace(/#.*/g, "").replace(/^.*=.*$/gm, removed);
}
