#!/usr/bin/env node
// The command `meshwork-laws` of the npm package: runs the program for this platform.

import { spawn } from "node:child_process";
import { closeSync } from "node:fs";
import { isatty } from "node:tty";
import { fileURLToPath } from "node:url";

const platform = `${process.platform}-${process.arch}`;
const isWindows = process.platform === "win32";
const program = new URL(`bin/${platform}/meshwork-laws${isWindows ? ".exe" : ""}`, import.meta.url);
const command = [fileURLToPath(program), ...process.argv.slice(2)];

/** @param {string} reason */
function failToStart(reason) {
  console.error(`error: no program runs on ${platform} (${reason}). `
    + "Linux needs glibc; elsewhere, use `cargo install --locked meshwork-laws`");
  process.exit(2);
}

// Node.js resets the SIGHUP that `nohup` ignores, before any script runs. The only remaining sign
// of `nohup` is that neither output is a terminal. A shell then ignores the signal for the program.
if (!isWindows && ![1, 2].some(isatty)) {
  process.on("SIGHUP", () => {});
  command.unshift("/bin/sh", "-c", 'trap "" HUP; exec "$0" "$@"');

  // At its exit, Node.js restores the modes of an open input, and crashes if that terminal is gone.
  process.on("exit", () => closeSync(0));
}

const kit = spawn(command[0], command.slice(1), { stdio: "inherit" });
// On Windows, the console passes Ctrl-C on, and `kill` would leave no time for the report.
for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => isWindows || kit.kill());

kit.on("error", (error) => failToStart(error.message));
kit.on("exit", (code) => {
  // The shell reports a failed `exec` with these codes, which the kit does not use.
  if (code === 126 || code === 127) failToStart(`exit code ${code}`);
  process.exit(code ?? 130);
});
