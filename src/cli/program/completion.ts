/** `pg_replica completion`: generates shell completion scripts from the command definitions. */
import type { Command } from "commander";
import { CliError } from "../errors.js";
import { takesPath } from "../options/paths.js";

interface Entry {
  readonly name: string;
  readonly description: string;
  /** The permitted values of its arguments. */
  readonly choices: readonly string[];
  readonly options: ReadonlyArray<{ readonly flag: string; readonly description: string; readonly takesFile: boolean }>;
}

const shells = ["bash", "zsh", "fish"] as const;

/** @throws CliError for an unsupported shell */
export function completionScript(program: Command, shell: string): string {
  // A path is accepted for `pg_replica completion $SHELL`.
  const known = shells.find((name) => name === shell.split("/").at(-1));
  if (known === undefined) {
    throw new CliError("bad-shell", `unsupported shell "${shell}"`, `Use one of: ${shells.join(", ")}.`);
  }
  const entries = entriesOf(program, "");
  return known === "bash" ? bash(entries) : known === "zsh" ? zsh(entries) : fish(entries);
}

/** Includes subcommands, such as "config check". */
function entriesOf(command: Command, prefix: string): Entry[] {
  const help = command.createHelp();
  return help.visibleCommands(command).flatMap((child) => {
    if (child.name() === "help") return [];
    const name = `${prefix}${child.name()}`;
    const options = help.visibleOptions(child).flatMap((option) => {
      const flag = option.long ?? option.short;
      if (flag === undefined || flag === null) return [];
      return [{ flag, description: option.description, takesFile: takesPath(option) }];
    });
    const choices = child.registeredArguments.flatMap(({ argChoices }) => argChoices ?? []);
    return [{ name, description: child.description(), choices, options }, ...entriesOf(child, `${name} `)];
  });
}

function bash(entries: readonly Entry[]): string {
  const cases = entries.map((entry) => {
    const flags = entry.options.map(({ flag }) => flag).join(" ");
    return `    "${entry.name}") words="${[...childrenOf(entries, `${entry.name} `), ...entry.choices, flags].join(" ")}" ;;`;
  });
  return [
    "# bash completion for pg_replica: source <(pg_replica completion bash)",
    "_pg_replica() {",
    "  local current=${COMP_WORDS[COMP_CWORD]} path= words word index",
    "  case ${COMP_WORDS[COMP_CWORD-1]} in",
    `    ${[...new Set(entries.flatMap(fileFlags))].join("|")}) COMPREPLY=($(compgen -f -- "$current")); return ;;`,
    '    -f|--format) COMPREPLY=($(compgen -W "pretty json yaml tsv" -- "$current")); return ;;',
    "  esac",
    "  for ((index = 1; index < COMP_CWORD; index++)); do",
    "    word=${COMP_WORDS[index]}",
    '    case "${path:+$path }$word" in',
    `      ${entries.map(({ name }) => `"${name}"`).join("|")}) path="\${path:+$path }$word" ;;`,
    "    esac",
    "  done",
    '  case "$path" in',
    `    "") words="${childrenOf(entries, "").join(" ")} --help --version" ;;`,
    ...cases,
    "  esac",
    '  COMPREPLY=($(compgen -W "$words" -- "$current"))',
    "}",
    "complete -F _pg_replica pg_replica",
  ].join("\n");
}

function childrenOf(entries: readonly Entry[], prefix: string): string[] {
  return entries
    .filter(({ name }) => name.startsWith(prefix) && !name.slice(prefix.length).includes(" "))
    .map(({ name }) => name.slice(prefix.length));
}

function fileFlags({ options }: Entry): string[] {
  return options.filter(({ takesFile }) => takesFile).map(({ flag }) => flag);
}

function zsh(entries: readonly Entry[]): string {
  // zsh can run the bash script.
  return [
    "#compdef pg_replica",
    "autoload -U +X bashcompinit && bashcompinit",
    bash(entries),
    // An installed script is loaded by the first completion request, which it must also answer.
    "[[ $funcstack[1] != _pg_replica ]] || _bash_complete -F _pg_replica",
  ].join("\n");
}

function fish(entries: readonly Entry[]): string {
  const quoted = (text: string) => `'${text.replaceAll("\\", "\\\\").replaceAll("'", "\\'")}'`;
  const lines = entries.flatMap(({ name, description, options }) => {
    const parent = name.split(" ").slice(0, -1).at(-1);
    const last = name.split(" ").at(-1) ?? name;
    const when = parent === undefined ? "__fish_use_subcommand" : `__fish_seen_subcommand_from ${parent}`;
    return [
      `complete -c pg_replica -f -n ${quoted(when)} -a ${quoted(last)} -d ${quoted(description)}`,
      ...options.map(({ flag, description: what, takesFile }) => {
        const kind = flag.startsWith("--") ? `-l ${flag.slice(2)}` : `-s ${flag.slice(1)}`;
        const seen = quoted(`__fish_seen_subcommand_from ${last}`);
        return `complete -c pg_replica -n ${seen} ${kind}${takesFile ? " -r -F" : ""} -d ${quoted(what)}`;
      }),
    ];
  });
  return ["# fish completion for pg_replica: pg_replica completion fish | source", ...lines].join("\n");
}
