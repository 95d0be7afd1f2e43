/** The entry point of agent/tasks.cjs. */

import { serveTask } from "../agent/process/tasks/serve.js";
import { loadTasks } from "../agent/process/tasks/table.js";
import { joinFeatures } from "./features.js";

joinFeatures();
void loadTasks().then(serveTask);
