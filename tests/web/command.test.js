// Tests that a shell reads each value in a command of the web UI as one literal argument.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { commandLine } from "../../hub/ui/lib/command.js";

test("a shell reads each value literally", () => {
  for (const value of ["", "a b", "it's", '"', "\\", "$HOME", "$(echo x)", "`echo x`", "*", "~", "#", "{a,b}", "a\nb", "ä"]) {
    const printed = execFileSync("bash", ["-c", commandLine("printf '<%s>'", [value], [["--flag", value]])], { encoding: "utf8" });
    assert.equal(printed, `<${value}><--flag><${value}>`);
  }
});

test("ordinary values are not quoted, and no value becomes a flag", () => {
  assert.equal(commandLine("windlass cluster token", ["eu-1"], [["--manifest"]]), "windlass cluster token eu-1 --manifest");
  assert.equal(commandLine("windlass airgap import", ["-a"], [["--key", "-b"]]), "windlass airgap import --key=-b -- -a");
});
