/** Parsers for option values. Each throws an InvalidArgumentError that says what it expects. */
import { InvalidArgumentError, Option } from "commander";
import { parseBytes, parseDurationMs } from "../../control/values/quantity.js";
import { parseBoolean, parseList } from "../../postgres/config/start-settings.js";
import { CliError } from "../errors.js";
import { parseRate, rateAdvice } from "./rate.js";

type NumberParser = (text: string) => number;

export function wholeNumber(min: number, max: number): NumberParser {
  const expected = `a number from ${min} to ${max}`;
  return (text) => inRange(/^\s*\d+\s*$/.test(text) ? Number(text) : null, min, max, expected);
}

/** Parses a duration into seconds, which is also the default unit. */
export function seconds(min: number, max: number): NumberParser {
  const expected = `a duration from ${min} to ${max} seconds, such as 30, 30s or 2min`;
  return (text) => inRange(parseDurationMs(text, "s"), min * 1000, max * 1000, expected) / 1000;
}

/** Parses a duration into milliseconds, which is also the default unit. */
export function milliseconds(min: number, max: number): NumberParser {
  const expected = `a duration from ${min} to ${max} milliseconds, such as 3000 or 3s`;
  return (text) => inRange(parseDurationMs(text, "ms"), min, max, expected);
}

export function bytes(min: number, max: number): NumberParser {
  return (text) => inRange(parseBytes(text, "B"), min, max, `a size from ${min} to ${max} bytes, such as 16MB`);
}

/** Parses a transfer rate into kilobytes per second. */
export function transferRate(text: string): number {
  const rate = parseRate(text);
  if (rate !== null) return rate;
  throw new InvalidArgumentError(`Expected ${rateAdvice}.`);
}

/** Folds the case of a keyword, such as a format or a log level. */
export function keyword(text: string): string {
  return text.trim().toLowerCase();
}

/** An option that takes one of `choices`, in any case. The first is the default. */
export function keywordOption(flags: string, description: string, choices: readonly string[]): Option {
  return new Option(flags, description)
    .choices(choices)
    .default(choices[0])
    .argParser((text) => {
      if (choices.includes(keyword(text))) return keyword(text);
      throw new InvalidArgumentError(`Allowed choices are ${choices.join(", ")}.`);
    });
}

/** Accumulates the items of comma-separated lists. An item that contains a comma goes in double quotes. */
export function collectList(text: string, before: readonly string[] = []): readonly string[] {
  const items = parseList(text);
  if (items.length === 0) throw new InvalidArgumentError("Expected at least one value.");
  return [...before, ...items];
}

/** Reads a Boolean environment variable. One that is defined but empty counts as enabled. @throws CliError */
export function isEnabledInEnvironment(name: string): boolean {
  const text = process.env[name]?.trim() ?? "off";
  const value = text === "" || parseBoolean(text);
  if (value !== null) return value;
  throw new CliError("bad-usage", `invalid value for ${name}: "${text}"`, 'Use "on" or "off".');
}

/** Accumulates the values of a repeated option. */
export function collect(value: string, before: readonly string[]): readonly string[] {
  return [...before, value];
}

function inRange(value: number | null, min: number, max: number, expected: string): number {
  if (value !== null && value >= min && value <= max) return value;
  throw new InvalidArgumentError(`Expected ${expected}.`);
}
