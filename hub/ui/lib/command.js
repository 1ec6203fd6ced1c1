// Commands that the web UI shows for a user to paste into a shell.

/** Returns a value as one literal word of a POSIX shell. @param {string} value */
const quoted = (value) => (/^[\w./:,@+-][\w./:,@+=-]*$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`);

/**
 * Returns a command for a shell. No value can become a flag, because a dash at its start is joined to its flag or follows `--`.
 * @param {string} program the program and its subcommands, which are not quoted
 * @param {string[]} operands
 * @param {[flag: string, value?: string][]} flags
 */
export function commandLine(program, operands, flags = []) {
  const options = flags.map(([flag, value]) => (value === undefined ? flag : flag + (value.startsWith("-") ? "=" : " ") + quoted(value)));
  const values = operands.map(quoted);
  const isDashed = operands.some((operand) => operand.startsWith("-"));
  return [program, ...(isDashed ? [...options, "--", ...values] : [...values, ...options])].join(" ");
}
