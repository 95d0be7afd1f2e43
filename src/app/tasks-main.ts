/** The entry point of agent/tasks.cjs. */
import { serveTask } from "../agent/process/tasks/serve.js";
import { tasks } from "../agent/process/tasks/table.js";

serveTask(tasks);
