/** The entry point of agent/tasks.cjs. */
import { serveTask } from "./serve.js";
import { tasks } from "./table.js";

serveTask(tasks);
