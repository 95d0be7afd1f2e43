// Starts a process on a host in the lab, reports that it is ready, and runs until left-behind.test.ts kills it.
import { spawn } from "node:child_process";
import { enterLab } from "../../lab/enter.js";
import { Network } from "../../lab/network.js";

enterLab();
const network = await Network.create(["a"]);
const [program = "", ...args] = [...(network.host("a").enter?.(null) ?? []), "sleep", "1000"];
spawn(program, args, { cwd: process.argv[2], detached: true, stdio: "ignore" });
console.log("ready");
setInterval(() => {}, 1000);
