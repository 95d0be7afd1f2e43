/** The entry point of a task's process, in agent/tasks.cjs and in the complete program. */

import { serveTask } from "../agent/adapters/tasks/serve.js";
import { findTask } from "../agent/adapters/tasks/table.js";
import { joinFeatures } from "./features.js";

joinFeatures();
serveTask(findTask);
